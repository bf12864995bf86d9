# SPDX-License-Identifier: AGPL-3.0-or-later
"""The machine on which odysseyctl runs, as the packages left it: setting it up, and looking whether it is well."""
