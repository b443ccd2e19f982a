"""The API, in plain text."""

# mypy: disable-error-code="import-not-found"

import os

from django.db import connection
from django.http import HttpRequest, HttpResponse
from django.urls import path
from redis import Redis

from .models import Order

EDITION = "committed"
redis = Redis.from_url(os.environ["REDIS_URL"])


def orders(request: HttpRequest) -> HttpResponse:
    if request.method == "POST":
        redis.incr("sold")
        redis.rpush("orders", Order.objects.create(item=request.POST["item"]).pk)
    return HttpResponse(" ".join(f"{order.item}:{order.packed_by}" for order in Order.objects.order_by("pk")))


def database(_: HttpRequest) -> HttpResponse:
    with connection.cursor() as cursor:
        cursor.execute("select current_setting('cluster_name') || ':' || inet_server_port()")
        return HttpResponse(cursor.fetchone()[0])


urlpatterns = [
    path("api/orders", orders),
    path("api/database", database),
    path("api/edition", lambda _: HttpResponse(EDITION)),
    path("api/sold", lambda _: HttpResponse(redis.get("sold") or "0")),
]
