"""Runs all checks of scim2-tester. Arguments: the SCIM URL and a token."""

import sys

from httpx2 import Client
from scim2_client.engines.httpx2 import SyncSCIMClient
from scim2_tester import Status, check_server

url, token = sys.argv[1:]
http = Client(base_url=url, headers={"Authorization": f"Bearer {token}"}, timeout=60, trust_env=False)
results = check_server(SyncSCIMClient(http), seed=1)
failed = [one for one in results if one.status not in (Status.SUCCESS, Status.COMPLIANT, Status.ACCEPTABLE)]
for one in failed:
    print(one.status.name, one.resource_type, one.title, one.reason)
print(f"{len(failed)} of {len(results)} checks failed")
sys.exit(bool(failed) or not {"User", "Group"} <= {one.resource_type for one in results})
