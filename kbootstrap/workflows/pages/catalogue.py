"""The pages that add-ons declare, by name."""

from collections.abc import Mapping
from dataclasses import dataclass

from kbootstrap.errors import InvalidInput
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import Addon, Page, known_addons, settings_of
from kbootstrap.model.validation.schema_errors import did_you_mean


@dataclass(frozen=True, slots=True)
class AddonPage:
    """A page with the add-on that serves it."""

    addon: Addon
    page: Page

    def is_enabled(self, cluster: Cluster) -> bool:
        """Whether the inventory has the add-on."""
        return settings_of(cluster.settings.addons, self.addon.name) is not None


def known_pages() -> Mapping[str, AddonPage]:
    """The pages of all add-ons, whether an inventory has them or not."""
    return {name: AddonPage(addon, page) for addon in known_addons().values() for name, page in addon.pages.items()}


def find_page(cluster: Cluster, name: str) -> AddonPage:
    """Look up a page by name. Raises InvalidInput if it does not exist or its add-on is not in the inventory."""
    pages = known_pages()
    if name not in pages:
        by_addon = {entry.addon.name: page for page, entry in reversed([*pages.items()])}
        suggestion = by_addon.get(name) or did_you_mean(name, pages)
        hint = f"did you mean {suggestion!r}?" if suggestion else f"the pages are: {', '.join(pages)}"
        raise InvalidInput(f"there is no page {name!r}", hint=hint)
    found = pages[name]
    if not found.is_enabled(cluster):
        raise InvalidInput(
            f"the page {name} needs the add-on {found.addon.name}, which is not in the inventory",
            hint=f"add `{found.addon.name}: {{}}` under `addons:`, then run `kbootstrap up`",
        )
    return found
