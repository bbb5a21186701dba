"""When a host gives its virtual IPs up."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kbootstrap.agent.fitness.config import ALIVE, OTHERS, USEFUL, Config
from kbootstrap.agent.fitness.rules import Verdict, decide, next_attempt, rules_of
from tests.support.agent_servers import RESULTS

CONFIG = Config("", "", ["p:1", "p:2"], "p:3", ["a:1", "b:1"], ["a:2"])
RULES = rules_of(CONFIG)
URLS = RULES[OTHERS].urls


def after(name, attempts):
    """Each word is an attempt, with a letter of RESULTS for each URL."""
    verdict = Verdict()
    for word in attempts.split():
        outcomes = {url: RESULTS[letter].outcome for url, letter in zip(URLS, word, strict=False)}
        verdict, _ = decide(RULES[name], verdict, outcomes)
    return verdict


@pytest.mark.parametrize(
    ("name", "attempts", "is_fit"),
    [
        pytest.param(ALIVE, ".R .. .R", True, id="single refusals"),
        pytest.param(ALIVE, ".R .R", False, id="two refusals in a row"),
        pytest.param(ALIVE, "S. S. ..", False, id="one success after a failure"),
        pytest.param(ALIVE, "S. S. .. ..", True, id="two successes after a failure"),
        pytest.param(USEFUL, "E", True, id="one error"),
        pytest.param(USEFUL, "E S", False, id="an error, then silence"),
        pytest.param(USEFUL, "E E .", True, id="a success after errors"),
        pytest.param(USEFUL, "E E L", False, id="a late response after errors"),
        pytest.param(USEFUL, "E E ?", True, id="an unknown result after errors"),
        pytest.param(OTHERS, "U UU UU. U UU UU.", True, id="only the last peer responds"),
        pytest.param(OTHERS, "R RRR RRR", True, id="a refusal is a response"),
        pytest.param(OTHERS, "U UU UUL UUL", True, id="one peer is only late"),
        pytest.param(OTHERS, "U UU UUU", False, id="all peers are unreachable"),
        pytest.param(OTHERS, "L LL UUU", False, id="late, then all unreachable"),
    ],
)
def test_the_verdict(name, attempts, is_fit):
    assert after(name, attempts).is_fit == is_fit


@pytest.mark.parametrize(
    ("attempts", "ports", "seconds"),
    [
        (".", "a:1", 0.2),
        (". U", "a:1 b:1", 0.1),
        (". U U.", "b:1", 0.2),
        (". U UU", "a:1 b:1 a:2", 0.7),
        (". U UU UU.", "a:1 b:1 a:2", 0.2),
        (". U UU UU. U..", "b:1", 0.2),
    ],
)
def test_a_search_stays_with_the_peer_that_responds_and_tries_plain_ports_first(attempts, ports, seconds):
    urls = [f"tcp://{port}" for port in ports.split()]
    assert next_attempt(RULES[OTHERS], after(OTHERS, attempts)) == (urls, pytest.approx(seconds))


def test_slow_hosts_have_longer_timeouts():
    assert [rule.timeout for rule in rules_of(CONFIG._replace(scale=4)).values()] == [4, 20, 2.8]


def test_a_load_balancer_needs_no_apiserver():
    assert rules_of(CONFIG._replace(api="")) == {ALIVE: RULES[ALIVE], USEFUL: RULES[OTHERS]}


@given(st.sampled_from(list(RULES)), st.text(".LT? "))
def test_the_agents_own_trouble_never_makes_a_host_unfit(name, attempts):
    assert after(name, attempts).is_fit


@given(st.sampled_from(list(RULES)), st.text(".ERSUL "))
def test_every_host_recovers(name, attempts):
    assert after(name, f"{attempts} . . .")[:2] == (True, 0)
