"""How a request reaches a daemon: the VIP, the proxies in front of the apiservers, and curl."""

import json
import re
from contextlib import suppress
from urllib.parse import urlsplit

from tests.support.simulated.shell.programs import joined, lines, options, program
from tests.support.simulated.world import etcd
from tests.support.simulated.world.apiserver import Apiserver
from tests.support.simulated.world.host import DAEMONS
from tests.support.simulated.world.trust import Kubeconfig, is_trusted

PROXY, KEEPALIVED = "kube-endpoint-nginx.service", "kube-endpoint-keepalived.service"
API_PORT = 6443
HAPROXY, HAPROXY_PORT = "haproxy.service", 8443
_PORTS = {
    **dict.fromkeys((2379, 2380, 2381), "etcd"),
    **dict.fromkeys((10248, 10250), "kubelet"),
    **dict.fromkeys((10249, 10256), "kube-proxy"),
    20244: "kube-router",
    10257: "kube-controller-manager",
    10259: "kube-scheduler",
    API_PORT: "kube-apiserver",
}


def configured_vips(host):
    if host.units.get(KEEPALIVED) != "":
        return []
    return re.findall(r"^ *([\d.]+)/32", host.disk.text("/etc/kbootstrap/keepalived.conf"), re.MULTILINE)


def owner(source, address):
    """The running host that has an address. A VIP is on the first host whose keepalived runs."""
    if address in ("127.0.0.1", "localhost"):
        return source
    hosts = (host for host in source.world.hosts.values() if host.is_on)
    return next((host for host in hosts if address == host.address or address in configured_vips(host)), None)


def held_vips(host):
    return [vip for vip in configured_vips(host) if owner(host, vip) is host]


def port_state(source, address, port):
    if not (host := owner(source, address)):
        return "blocked"
    is_proxied = port == API_PORT and address != host.address and PROXY in host.units
    is_proxied = is_proxied or (port == HAPROXY_PORT and HAPROXY in host.units)
    return "open" if port == 22 or is_proxied or host.running(_PORTS.get(port)) else "closed"


def _upstreams(host):
    return re.findall(r"^server ([\d.]+):", host.disk.text("/etc/kbootstrap/nginx-apiservers.conf"), re.MULTILINE)


def _apiserver_at(source, address, port=API_PORT):
    if not (host := owner(source, address)):
        return None
    if port == HAPROXY_PORT and HAPROXY in host.units:
        return next(filter(None, (_apiserver_at(host, one.address) for one in host.world.hosts.values())), None)
    if port == API_PORT and address != host.address and PROXY in host.units:
        return next(filter(None, (_apiserver_at(host, upstream) for upstream in _upstreams(host))), None)
    for process in host.processes.values():
        if process.name == "kube-apiserver" and process.flags["secure-port"] == str(port):
            return ready_apiserver(host, process)
    return None


def ready_apiserver(host, process):
    """The apiserver of a process; None if it is not ready."""
    known = host.world.apiservers
    if (host.name, process.pid) not in known:
        known[host.name, process.pid] = None
        with suppress(OSError):
            known[host.name, process.pid] = Apiserver(host, process)
    return known[host.name, process.pid]


def connect(source, config):
    """The apiserver that serves a client. Raises OSError if none is ready, or if they do not trust each other."""
    url = urlsplit(config.server)
    if not (api := _apiserver_at(source, url.hostname, url.port)):
        raise OSError(f"dial tcp {url.netloc}: connect: connection refused")
    serving, clients = (api.host.disk.text(api.process.flags[flag]) for flag in ("tls-cert-file", "client-ca-file"))
    if config.ca is not None and not is_trusted(serving, config.ca):
        raise OSError("tls: failed to verify certificate")
    if config.certificate is not None and not is_trusted(config.certificate, clients):
        raise OSError("You must be logged in to the server (Unauthorized)")
    return api


def kube_endpoint(shell, verb, address="", _seconds=""):
    host = shell.host

    def marker(upstream):
        return f"/run/kube-endpoint/{upstream}.out"

    def state(upstream):
        return "out" if host.disk.find(marker(upstream)) else "in" if _apiserver_at(host, upstream) else "unready"

    if verb == "show":
        return joined(f"{upstream}\t{state(upstream)}\tsimulated\t-" for upstream in _upstreams(host))
    if verb == "out":
        if all(state(other) != "in" for other in _upstreams(host) if other != address):
            raise OSError(f"{address} stays in: no other apiserver is in and ready")
        host.disk.put(marker(address), "")
    if verb == "in":
        host.disk.remove(marker(address))
        return state(address) == "in"
    return 0


@program()
def python3(shell, _isolated, _no_site, zipapp, job, config="", *arguments):
    """The agent. Its watchers have no effect: Services and hangs are not simulated."""
    if zipapp == "-c":
        return 0
    shell.read(zipapp), shell.read(config)
    shell.host.world.settle()
    if job not in ("endpoint", "fitness", "watchdog"):
        return shell.call(f"agent-{job}", *arguments)
    if job == "endpoint":
        return kube_endpoint(shell, *arguments)
    if arguments[:1] == ("proxy_alive",):
        return PROXY in shell.host.units
    return arguments[:1] != ("proxy_useful",) or bool(_apiserver_at(shell.host, "127.0.0.1"))


@program("kube-proxy", table=DAEMONS)
def kube_proxy(_host, process):
    if "cleanup" in process.flags:
        raise OSError("the kernel lacks IPVS")


def _request(shell, url, found):
    parts = urlsplit(url if "//" in url else f"//{url}")
    if parts.port in (API_PORT, HAPROXY_PORT):
        ca, certificate = (shell.read(found[name]) if name in found else None for name in ("cacert", "cert"))
        body = shell.read(body[1:]) if (body := found.get("data", "")).startswith("@") else body
        api = connect(shell.host, Kubeconfig(url, ca, certificate))
        return api.request(found.get("request", "GET"), url, body, found.get("header", ""))
    host = owner(shell.host, parts.hostname)
    if not (process := host and host.running(_PORTS.get(parts.port))):
        raise OSError(f"Failed to connect to {parts.netloc}")
    return (503, "") if process.name == "etcd" and not etcd.Server(host, process).leader else (200, "ok")


@program()
def curl(shell, *arguments):
    shell.host.world.settle()
    words, status = [*arguments], 0
    for line in lines(shell.read()) if "--config" in words else ():
        name, _, value = line.partition(" = ")
        words += [f"--{name}", *([json.loads(value, strict=False) if value[0] == '"' else value] if value else [])]
    for transfer in "\0".join(words).split("\0--next\0"):
        found, urls = options(
            transfer.split("\0"),
            "noproxy= max-time= connect-timeout= cacert= cert= key= header= output= write-out= request= config= url= "
            "data|data-binary= retry= retry-delay= retry-max-time=",
            lenient=True,
        )
        for url in urls + lines(found.get("url", "")):
            try:
                (code, body), error = _request(shell, url, found), ""
            except OSError as failure:
                code, body, error = 0, "", str(failure)
                shell.streams[2].write(f"curl: {error}\n" * ("show-error" in found))
            status = 7 if error else 22 if code >= 400 and "fail" in found else 0
            summary = found.get("write-out", "").replace("%{http_code}", f"{code:03}").replace("%{errormsg}", error)
            summary = summary.replace("%{exitcode}", str(status)).replace("%{time_total}", "0.004")
            shell.print(("" if status or "output" in found else body) + summary)
            if status and "--fail-early" in arguments:
                return status
    return status
