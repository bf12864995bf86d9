# SPDX-License-Identifier: AGPL-3.0-or-later
"""What a restored store becomes, given what the members hold (docs/backup.md). Pure."""
