"""Packs the orders that the server has queued in Redis."""

# mypy: disable-error-code="import-not-found"

import os
import signal
import sys
from pathlib import Path

import django
from django.apps import apps
from redis import Redis

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
django.setup()
orders = apps.get_model("shop.Order").objects
redis = Redis.from_url(os.environ["REDIS_URL"])
build = Path("/etc/build").read_text().strip()
while True:
    if job := redis.blpop("orders", timeout=2):
        orders.filter(pk=int(job[1])).update(packed_by=build)
        print(f"packed order {int(job[1])}")
