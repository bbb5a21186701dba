"""kubectl."""

import json
import re

import yaml

from tests.support.simulated.shell.programs import joined, lines, options, program
from tests.support.simulated.shell.syntax import Unsupported
from tests.support.simulated.world import network
from tests.support.simulated.world.apiserver import RESOURCES, ApiError, compact, is_ready, plural, timestamp
from tests.support.simulated.world.host import INSTALLED
from tests.support.simulated.world.trust import kubeconfig

_OPTIONS = "n|namespace= o|output= l|selector= f|filename= p|patch= A|all-namespaces raw= kubeconfig= from-literal="


@program(table=INSTALLED)
def kubectl(shell, *arguments):
    found, words = options(arguments, _OPTIONS, lenient=True)
    config = kubeconfig(shell.read(found.get("kubeconfig") or shell.variables["KUBECONFIG"]))
    api = network.connect(shell.host, config._replace(server=found.get("server", config.server)))
    namespace = "" if "A" in found else found.get("n", "default")

    def select(*names):
        return _select(api, namespace, names, found)

    def patch(names, change):
        for item in select(*names):
            api.patch(plural(item["kind"]), namespace, item["metadata"]["name"], change)

    match words:
        case ["get"]:
            status, body = api.request("GET", found["raw"])
            return body if status == 200 else 1
        case ["get", *names]:
            is_single = len("/".join(names).split("/")) == 2
            return _show(select(*names), found.get("o", "name"), is_single)
        case ["apply" | "replace" | "create" as verb]:
            for item in _documents(shell.read(found["f"])):
                place = (plural(item["kind"]), item["metadata"].get("namespace", namespace), item["metadata"]["name"])
                if verb == "create" and api.find(*place):
                    raise ApiError(409, "AlreadyExists", place[0], place[2])
                api.apply(item, namespace)
        case ["create", "configmap" | "namespace" as kind, name]:
            key, _, value = found.get("from-literal", "").partition("=")
            api.patch(plural(kind), namespace, name, {"data": {key: value}} if key else {})
        case ["delete", *names]:
            for item in select(*names):
                api.delete(item)
        case ["patch", *names]:
            change = json.loads(found["p"])
            patch(names, _replaced(*select(*names), change) if found.get("type") == "json" else change)
        case ["annotate" | "label" as verb, kind, name, *pairs]:
            values = dict(pair.split("=", 1) if "=" in pair else (pair[:-1], None) for pair in pairs)
            patch((kind, name), {"metadata": {"labels" if verb == "label" else "annotations": values}})
        case ["taint", kind, name, *taints]:
            kept = {one["key"]: one for one in select(kind, name)[0]["spec"].get("taints", ())}
            for taint in taints:
                key, value, effect = re.fullmatch(r"([^=:]+)=?(.*):(.*)", taint).groups()
                kept[key] = None if effect.endswith("-") else {"key": key, "value": value, "effect": effect}
            patch((kind, name), {"spec": {"taints": [*filter(None, kept.values())]}})
        case ["cordon" | "uncordon" | "drain" as verb, name]:
            patch(("node", name), {"spec": {"unschedulable": verb != "uncordon" or None}})
            for pod in api.list("pods", fields=f"spec.nodeName={name}") if verb == "drain" else ():
                api.delete(pod)
        case ["rollout", "restart", *names]:
            patch(names, {"spec": {"template": {"metadata": {"annotations": {"at": timestamp(shell.host.now)}}}}})
        case ["rollout", "status", *names] | ["wait", *names]:
            waiting = [item["metadata"]["name"] for item in select(*names) if not is_ready(item)]
            if waiting and found.get("for") != "create":
                raise OSError(f"timed out waiting for the condition on {waiting}")
        case _:
            raise Unsupported(f"kubectl {words}")
    return 0


def _documents(text):
    found = map(json.loads, lines(text)) if text.startswith('{"') else yaml.safe_load_all(text)
    return [item for document in found if document for item in document.get("items", [document])]


def _replaced(item, operations):
    item = json.loads(compact(item))
    for operation in operations:
        parent, (*path, last) = item, (int(key) if key.isdigit() else key for key in operation["path"].split("/")[1:])
        for key in path:
            parent = parent[key]
        parent[last] = operation.get("value")
    return item


def _select(api, namespace, words, found):
    def resource(kind):
        kind = kind.partition(".")[0].lower()
        return kind if kind in RESOURCES else plural(kind)

    named = [word.split("/") for word in words] if "/" in words[0] else [(words[0], name) for name in words[1:]]
    named = [(kind, name) for kinds, name in named for kind in kinds.split(",")]
    if named:
        get = api.find if "ignore-not-found" in found else api.get
        return [item for kind, name in named if (item := get(resource(kind), namespace, name))]
    selectors = found.get("l", ""), found.get("field-selector", "")
    return [item for kind in words[0].split(",") for item in api.list(resource(kind), namespace, *selectors)]


def _show(items, output, is_single):
    form, _, template = output.partition("=")
    if form == "name" or (is_single and not items):
        return joined(f"{item['kind'].lower()}/{item['metadata']['name']}" for item in items)
    value = items[0] if is_single else {"kind": "List", "apiVersion": "v1", "items": items}
    if form == "json":
        return compact(value) + "\n"
    if form == "jsonpath":
        return _jsonpath(value, re.findall(r"\{.*?\}|[^{]+", template))
    if "base64decode" in template:  # a search for certificates, which no simulated Secret has
        return ""
    raise Unsupported(f"kubectl --output={output}")


def _jsonpath(value, tokens):
    text, rest = "", iter(tokens)
    for token in rest:
        if token.startswith("{range "):
            body, depth = [], 1
            while depth := depth + (inner := next(rest)).startswith("{range ") - (inner == "{end}"):
                body.append(inner)
            text += "".join(_jsonpath(item, body) for item in _lookup(value, token[7:-1]))
        elif token.startswith('{"'):
            text += json.loads(token[1:-1])
        elif token.startswith("{"):
            text += " ".join(one if isinstance(one, str) else compact(one) for one in _lookup(value, token[1:-1]))
        else:
            text += token
    return text


def _lookup(value, path):
    values = [value]
    for escaped, index in re.findall(r"\.((?:\\.|[^.\[])+)|\[(.*?)\]", path):
        if key := escaped.replace("\\", ""):
            values = [one[key] for one in values if key in one]
        elif index.isdigit():
            values = [item for one in values for item in one[int(index) :][:1]]
        else:
            test = re.fullmatch(r'\?\(@\.(\w+)=="(.*)"\)', index)
            values = [item for one in values for item in one if not test or item.get(test[1]) == test[2]]
    return values
