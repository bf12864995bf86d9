# SPDX-License-Identifier: AGPL-3.0-or-later
ARG BASE
FROM ${BASE}
COPY python/lib/python3.11/site-packages /usr/local/lib/python3.11/dist-packages
COPY python/bin /usr/local/bin
RUN python3 -m compileall -q /usr/local/lib/python3.11/dist-packages || true
COPY docker-entrypoint.sh /
ENV HOME=/opt/nautobot NAUTOBOT_ROOT=/opt/nautobot NAUTOBOT_INSTALLATION_METRICS_ENABLED=false PYTHONUNBUFFERED=1 prometheus_multiproc_dir=/prom_cache
USER nautobot
WORKDIR /opt/nautobot
COPY --chown=999:999 uwsgi.ini ./
RUN nautobot-server init && nautobot-server collectstatic --no-input --verbosity 0
HEALTHCHECK --interval=5s --timeout=5s --start-period=5s --retries=1 CMD curl --fail http://localhost:8080/health/ || exit 1
EXPOSE 8080
ENTRYPOINT ["/docker-entrypoint.sh"]
CMD ["nautobot-server", "start", "--ini", "/opt/nautobot/uwsgi.ini"]
