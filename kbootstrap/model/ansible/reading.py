"""The state of an import: which variables were used, and what to report to the user."""

from dataclasses import dataclass, field

from kbootstrap.errors import Problem
from kbootstrap.model.ansible.listing import Listing
from kbootstrap.model.ansible.variables import Notes, Variables

_WITHOUT_MEANING = ("ansible_python_interpreter", "ansible_ssh_pipelining", "etcd_member_name")


@dataclass(slots=True)
class Reading:
    """The state that all steps of the conversion share."""

    listing: Listing
    notes: Notes
    problems: list[Problem] = field(default_factory=list)
    _taken: set[str] = field(default_factory=lambda: set(_WITHOUT_MEANING))

    def variables(self, *hosts: str) -> Variables:
        """Return the variables of the hosts; the first host that sets a variable wins."""
        values: dict[str, object] = {"inventory_hostname": hosts[0]}
        for host in reversed(hosts):
            values |= self.listing.variables.get(host, {})
        return Variables(values, self.notes, self._taken)

    def note_what_is_left(self, *hosts: str) -> None:
        """Add a note that lists the unused variables."""
        names = sorted({name for host in hosts for name in self.listing.variables.get(host, {})} - self._taken)
        if names:
            subject = f"variable {names[0]} is" if len(names) == 1 else f"variables {', '.join(names)} are"
            self.notes.others[f"the {subject} not imported"] += 1
