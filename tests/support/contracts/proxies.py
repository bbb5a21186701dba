"""The configuration of nginx and keepalived for contract tests."""

import re

from kbootstrap.components.endpoint.keepalived import CONFIG, keepalived
from tests.support.golden.contexts import TOPOLOGIES, ctx

STREAM = "/usr/lib/nginx/modules/ngx_stream_module.so"


[_TEXT] = (step.content for step in keepalived(ctx(TOPOLOGIES["vip"], "cp1")) if getattr(step, "path", "") == CONFIG)
FULL = re.sub(r"  vrrp_rt_priority .*\n", "", _TEXT.decode())
"""No real-time priority: without CAP_SYS_RESOURCE, a reload leaves keepalived with an RLIMIT_RTTIME of 0."""
