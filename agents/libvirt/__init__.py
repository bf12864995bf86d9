# SPDX-License-Identifier: AGPL-3.0-or-later
"""The agent of a hypervisor: virtual machines that are Docker hosts, by the local libvirt (docs/hypervisors.md)."""
