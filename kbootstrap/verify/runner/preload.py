"""What every pytest session would import again. Only the fork server imports this module, once for all of them."""

import gc
from importlib import import_module

from testinfra.modules import get_module_class, modules

for module in ("layout", "support.fanout", "support.kube", "support.parsers", "support.queries"):
    import_module(f"kbootstrap.verify.{module}")
for module in modules:
    get_module_class(module)
gc.freeze()  # a collection in a session would copy every page that has objects
