# SPDX-License-Identifier: AGPL-3.0-or-later
"""The release of Odyssey that this is; `make release` writes it, and every daemon tells it."""

__version__ = "0.1.1"
