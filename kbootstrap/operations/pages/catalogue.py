"""The web UIs that add-ons declare for `kbootstrap open`, by name."""

from collections.abc import Mapping
from dataclasses import dataclass

from kbootstrap.errors import Advice, InvalidInput
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import Addon, Page, known_addons, settings_of
from kbootstrap.model.validation.schema_errors import did_you_mean


@dataclass(frozen=True, slots=True)
class AddonPage:
    """A web UI that `kbootstrap open` can forward, and the add-on that serves it."""

    addon: Addon
    page: Page

    @property
    def path(self) -> str:
        """The page's path as a browser requests it, without the fragment."""
        return self.page.path.partition("#")[0]

    def is_enabled(self, cluster: Cluster) -> bool:
        """Whether the inventory enables the add-on that serves this page."""
        return settings_of(cluster.settings.addons, self.addon.name) is not None


def known_pages() -> Mapping[str, AddonPage]:
    """Return the web UIs of all add-ons by name, whether or not an inventory enables them."""
    return {name: AddonPage(addon, page) for addon in known_addons().values() for name, page in addon.pages.items()}


def find_page(cluster: Cluster, name: str) -> AddonPage:
    """Look up an add-on's web UI by name. Raises InvalidInput if it is unknown or the add-on is not enabled."""
    pages = known_pages()
    if name not in pages:
        by_addon = {entry.addon.name: page for page, entry in reversed([*pages.items()])}
        suggestion = by_addon.get(name) or did_you_mean(name, pages)
        hint = f"did you mean {suggestion!r}?" if suggestion else f"the pages are: {', '.join(pages)}"
        raise InvalidInput(f"there is no page {name!r} among the add-ons' web UIs", hint=hint)
    addon_page = pages[name]
    if not addon_page.is_enabled(cluster):
        raise InvalidInput(
            f"the page {name} needs the add-on {addon_page.addon.name}, which is not in the inventory",
            hint=f"add `{addon_page.addon.name}: {{}}` under `addons:`" + Advice(", then run {}", "up"),
        )
    return addon_page
