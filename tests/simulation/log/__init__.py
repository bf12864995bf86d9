# SPDX-License-Identifier: AGPL-3.0-or-later
"""The shared log under a simulated clock and database, all from one seed.

`odyssey.state.shared` runs unchanged, with its tasks and timers; only `Database` and the event loop are simulated.
"""
