# SPDX-License-Identifier: AGPL-3.0-or-later
"""The goal that says which images names mean."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from odyssey.model.naming import image_document
from odyssey.planning.builder import Builder
from odyssey.planning.goals.goal import Goal
from odyssey.planning.operations import ADD, Draft, listed


@dataclass(frozen=True)
class ImageNamesGoal(Goal):
    """Each of `names`, spelled as `familiar` does, means the image with that id; with None, what hosts say."""

    kind = "image-names"
    places = False
    names: Mapping[str, str | None]

    def plan(self, builder: Builder) -> Iterable[str]:
        changed = {name: image for name, image in self.names.items() if builder.now.images.get(name) != image}
        if changed:
            draft = Draft(f"note which image is {listed(sorted(changed))}", ADD)
            for name, image in changed.items():
                draft.change(image_document(name), {"image": image} if image is not None else None)
            builder.add(draft)
        return map(image_document, self.names)
