#!/bin/sh
# SPDX-License-Identifier: AGPL-3.0-or-later
# Bring the database up to date, unless NAUTOBOT_DOCKER_SKIP_INIT says that somebody else does; then run the command.
set -e
[ "$NAUTOBOT_DOCKER_SKIP_INIT" = true ] || nautobot-server post_upgrade
exec "$@"
