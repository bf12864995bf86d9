# SPDX-License-Identifier: AGPL-3.0-or-later
"""What is done with the audit log beyond writing a record: signing, verifying, shipping (docs/audit.md)."""
