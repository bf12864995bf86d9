# SPDX-License-Identifier: AGPL-3.0-or-later
"""How fast nodes come when they are needed."""
