"""Django's settings. Tests use the second database server."""

import os
import sys

SECRET_KEY = "for development"
DEBUG = True
ALLOWED_HOSTS = ["app", "localhost"]
INSTALLED_APPS = ["shop"]
ROOT_URLCONF = "shop.urls"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
USE_I18N = False
TIME_ZONE = "UTC"
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": os.environ["TEST_DB_HOST" if "test" in sys.argv else "DB_HOST"],
        "PORT": os.environ["DB_PORT"],
        "NAME": "postgres",
        "USER": "postgres",
    }
}
