# SPDX-License-Identifier: AGPL-3.0-or-later
"""The store that several orchestrators share: one log of numbered entries in a database (docs/stores.md).

`replica` is what the entries add up to, `log` reads and writes them, `store` leads or follows; `database` is the little
that they ask of PostgreSQL and MongoDB.
"""
