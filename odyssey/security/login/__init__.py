# SPDX-License-Identifier: AGPL-3.0-or-later
"""People sign in: LDAP, RADIUS and cards vouch for them, and directories are asked again (docs/people.md)."""
