# SPDX-License-Identifier: AGPL-3.0-or-later
"""Makes Debian packages and releases. It is never installed."""
