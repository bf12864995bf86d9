# SPDX-License-Identifier: AGPL-3.0-or-later
"""odyssey-web: serves the page, and hands its requests to odysseyd in the name of whoever is signed in."""
