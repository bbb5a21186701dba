"""Which apiservers get connections as they fail and recover. A round is a word, with a letter for each apiserver."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kbootstrap.agent.endpoint.health import READY, Health, choose
from kbootstrap.agent.endpoint.rules import History, Round, State, decide
from tests.support.agent_servers import RESULTS

ROUNDS = st.lists(st.text("...ERTSUL?", min_size=3, max_size=3), max_size=60).map(" ".join)


class Watcher:
    """Applies the decisions on a clock of its own. Each final check has the result `final`."""

    def __init__(self, rounds="", final="E", out="", interval=1, scale=1):
        self.state, self.health = State(dict.fromkeys("abc", History())), dict.fromkeys("abc", Health())
        self.final, self.out, self.timing = final, out, (interval, scale)
        self.now, self.closed, self.asked, self.pending, self.reloads = 0, [], [], [], 0
        self.play(rounds)

    @property
    def chosen(self):
        return "".join(choose(self.health, self.out))

    def play(self, rounds):
        for word in rounds.split():
            results = {address: RESULTS[word[index]] for index, address in enumerate("abc")}
            seen = Round(results, dict.fromkeys(self.pending, RESULTS[self.final]), self.health, self.out)
            self.state, self.last = decide(self.state, seen, self.now, *self.timing)
            before, self.pending = self.chosen, self.last.final_checks
            self.health |= self.last.changes
            self.closed += self.last.close.items()
            self.asked += self.pending
            self.reloads += self.chosen != before
            self.now += self.last.interval
        return self


CASES = {
    "all count before the first check": ("", "abc"),
    "one error is enough": (".E.", "ac"),
    "one timeout is tolerated": (".S.", "abc"),
    "two timeouts": (".S. .S.", "ac"),
    "two refusals": (".R. .R.", "ac"),
    "a wrong certificate": (".T. .T.", "ac"),
    "one success does not reset the count": (".R. ... .R.", "ac"),
    "two successes do": (".R. ... ... .R.", "abc"),
    "two successes do not restore": (".E. ... ... .E. ... ...", "ac"),
    "three do": (".E. ... ... ...", "abc"),
    "an error that all share": ("EEE " * 5, "abc"),
    "until one recovers": ("EEE EE.", "c"),
    "all are slow": ("SSS " * 5, "abc"),
    "a slow one is no worse than a failing one": ("ESS " * 5, "abc"),
    "the etcd leader's host dies": ("USS UEE", "bc"),
    "this host is disconnected": ("UUU " * 5, "abc"),
    "this host is late": (".LU .SL " * 5, "abc"),
    "the agent's own error excludes none": (".E. ???", "abc"),
}


@pytest.mark.parametrize(("rounds", "chosen"), CASES.values(), ids=CASES)
def test_the_chosen_apiservers(rounds, chosen):
    assert Watcher(rounds).chosen == chosen


def test_the_reasons():
    assert Watcher(".E. ...").health["b"] == (False, "recovering")
    assert Watcher(".E. ... .R.").health["b"] == (False, "refused")
    assert Watcher("EEE").health["b"] == (True, "error; gets connections because no other is ready")
    assert Watcher("... ...").last.changes == {}


def test_one_in_maintenance_is_preferred_only_to_unready_ones():
    assert (Watcher("...", out="b").chosen, Watcher("E.E", out="b").chosen) == ("ac", "b")


@pytest.mark.parametrize(
    ("fault", "why"), [(".U. " * 20, "is gone"), (".E. .U. .U. ", "is gone"), (".E. " * 20, "does not recover")]
)
def test_connections_are_closed_once_for_each_fault(fault, why):
    assert Watcher(fault + "... " * 3 + fault).closed == [("b", why)] * 2


KEPT = {
    "slow": Watcher(".S. " * 30, final="S"),
    "refusing": Watcher(".R. " * 30),
    "briefly unready": Watcher(".E. " * 6),
    "briefly, for slow hosts": Watcher(".E. " * 20, scale=4),
    "shutting down": Watcher(".E. " * 30, final="."),
    "in maintenance": Watcher(".E. " * 30, out="b"),
    "no other is healthy": Watcher(".E. " + "EEE " * 30),
    "this host is disconnected": Watcher("UUU " * 30),
}


@pytest.mark.parametrize("case", KEPT)
def test_connections_are_kept(case):
    assert KEPT[case].closed == []


def test_one_that_was_put_back_in_is_no_longer_long_unready():
    watcher = Watcher(".E. " * 20, out="b")
    watcher.out, watcher.health["b"] = "", READY
    assert watcher.play(".S. .E. .E.").asked == []


def test_a_flapping_apiserver_must_stay_healthy_for_longer():
    watcher, needed = Watcher(), []
    for healthy in (0, 0, 0, 0, 0, 0, 61):
        began = watcher.play("... " * healthy + ".E.").now
        while watcher.chosen != "abc":
            watcher.play("...")
        needed.append(round(watcher.now - began))
    assert needed == [3, 6, 12, 24, 48, 48, 3]


def test_damping_does_not_prefer_one_that_hangs_to_those_that_respond():
    watcher = Watcher("".join(".EE " + "... " * needed for needed in (3, 6, 12, 24)) + ".EE ... ... ...")
    assert watcher.play("S.. ...").chosen == "a", "one slow check is tolerated"
    assert watcher.play("S.. " * 4).chosen == "bc"


@pytest.mark.parametrize(
    ("rounds", "seconds"), [("...", 10), (".S.", 0.3), ("EEE", 0.3), (".E. ...", 1), ("SSS " * 11, 12), ("..L", 12)]
)
def test_the_interval(rounds, seconds):
    assert Watcher(rounds, interval=10).last.interval == seconds


@given(ROUNDS)
def test_some_apiserver_is_always_chosen_and_all_return(rounds):
    watcher = Watcher(rounds)
    assert watcher.chosen
    assert watcher.play("... " * 48).health == dict.fromkeys("abc", READY)
    assert not any(history.is_closed for history in watcher.state.histories.values())


@given(ROUNDS)
def test_a_live_host_is_never_gone(rounds):
    assert Watcher(rounds.replace("U", "S"), final="S").closed == []


@given(ROUNDS, st.text(".ERTSUL?", min_size=3, max_size=3))
def test_a_lasting_fault_costs_no_more_than_health(rounds, fault):
    watcher = Watcher(rounds + f" {fault}" * 60)
    began, reloads = watcher.now, watcher.reloads
    assert watcher.play(f" {fault}" * 10).now - began > 9.99
    assert watcher.reloads == reloads
