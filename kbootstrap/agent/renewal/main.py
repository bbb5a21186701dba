"""One run of the renewal timer."""

from __future__ import annotations

import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

from kbootstrap.agent.batch import ERRORS, USAGE_EXIT_CODE, Exit, batch_job, collected, explained, warn
from kbootstrap.agent.programs import call
from kbootstrap.agent.renewal.certificates import Certificate, first_certificate, is_trusted, replace_certificate
from kbootstrap.agent.renewal.config import ERROR, RECORD, Config
from kbootstrap.agent.renewal.offers import download_offers, own_offers, publish_offers
from kbootstrap.agent.renewal.record import Record, parse_record
from kbootstrap.agent.renewal.rules import RELOAD_DELAY, is_due, time_left
from kbootstrap.agent.renewal.signer import Signer
from kbootstrap.agent.renewal.units import Broken, Units
from kbootstrap.agent.runs import Postponed, host_lock, require_no_run
from kbootstrap.agent.system import Failure, log, read

Replacements = dict[str, tuple[Certificate, Certificate]]
"""The old and the new certificate, by file."""


def main(config: Config, arguments: list[str]) -> None:
    """Renew what is due. Exit with 1 if a daemon has failed, or once runs have failed for `grace`."""
    problems: list[str] = []
    with batch_job():
        if arguments:
            raise Exit("it takes no arguments", USAGE_EXIT_CODE)
        config.path().mkdir(exist_ok=True)
        grace = config.grace
        try:
            require_no_run(config.runs, config.grace)  # a killed run must not stop renewal forever
            with TemporaryDirectory() as work:
                _renew(config, Signer(config, Path(work)), problems)
        except Postponed as reason:
            log(f"postponed: {reason}")
            return
        except (Failure, OSError, Exit) as error:
            problems.insert(0, str(error))
            grace = 0 if isinstance(error, Broken) else grace
        _record_result(config, [*dict.fromkeys(problems)], grace)


def _renew(config: Config, signer: Signer, problems: list[str]) -> None:
    record, due = parse_record(read(str(config.path(RECORD)))), {}
    units = Units(config, record)
    with collected(problems):
        due = _find_due(config, record, signer, problems) if record.issuers else {}
    try:
        if due or units.pending():
            with host_lock(config.runs, config.host, "certs renew"):
                for path, (old, new) in due.items():
                    with collected(problems), explained(f"{path} was not renewed"):
                        _install(record, units, path, old, new)
                units.load()
    except ERRORS:
        _publish(config, record, signer, problems)  # other hosts must not expire for this one's trouble
        raise
    _publish(config, record, signer, problems)


def _publish(config: Config, record: Record, signer: Signer, problems: list[str]) -> None:
    if record.signs:
        with collected(problems):
            publish_offers(config, signer)


def _find_due(config: Config, record: Record, signer: Signer, problems: list[str]) -> Replacements:
    current, due = {}, {}
    for path in record.issuers:
        with collected(problems), explained(f"{path} cannot be read"):
            current[path] = first_certificate(read(path))
    offers = own_offers(config, record, signer, current) if record.signs else download_offers(config, record)
    offered, now = {offer.identity: offer for offer in offers}, int(time.time())
    for path, old in current.items():
        if (new := offered.get(old.identity)) is None:
            problems.append(f"{path} is not the certificate that kbootstrap recorded")
        elif not is_due(config, old, new, now):
            continue
        elif time_left(new, now) and is_trusted(new, record.issuers[path], now + time_left(old, now) + 1):
            due[path] = old, new
        else:
            advice = "check the CA's expiry, the clocks, and the control plane's timers"
            problems.append(f"no valid certificate outlasts {path}: {advice}")
    return due


def _install(record: Record, units: Units, path: str, old: Certificate, new: Certificate) -> None:
    if first_certificate(read(path)) != old:  # before this run had the lock
        raise Postponed(f"{path} has just changed")
    for unit in record.users[path].split():
        units.mark(unit, is_urgent=path.endswith(".conf") and time_left(old, int(time.time())) < RELOAD_DELAY)
    call(("sh", "-c", record.drop_from_baseline), 60)
    replace_certificate(Path(path), new)
    log(f"renewed {path}")


def _record_result(config: Config, problems: list[str], grace: int) -> None:
    failing, error = config.path("failing"), config.path(ERROR)
    for problem in problems:
        warn(problem)
    if not problems:
        for file in (failing, error):
            file.unlink(missing_ok=True)
        return
    if not failing.exists():
        failing.write_text(f"{problems[0]}\n")  # on a full disk, this fails the run at once
    if error.exists() or abs(time.time() - failing.stat().st_mtime) >= grace:
        error.write_text("; ".join(problems[:3]) + "\n")
        sys.exit(1)
