# The test writes `.env`, where IMAGES names its registry.
x-django: &django
  image: ${IMAGES}/shop-dev
  env_file: shop.env
  volumes: ["..:/workspaces/app"]

x-postgres: &postgres
  image: ${IMAGES}/postgres:1
  env_file: shop.env
  restart: unless-stopped
  healthcheck: {test: pg_isready -h 127.0.0.1, interval: 2s, retries: 90}

services:
  app:
    <<: *django
    build: {context: ., args: {IMAGES: "${IMAGES}"}}
    command: python3 -m django runserver 0.0.0.0:8000
    depends_on:
      db: {condition: service_healthy}
      test-db: {condition: service_healthy}
      redis: {condition: service_started}
  worker:
    <<: *django
    pull_policy: never
    command: python3 -m shop.worker
    restart: unless-stopped
    depends_on:
      db: {condition: service_healthy}
      redis: {condition: service_started}
  web:
    build: {context: ../web, args: {IMAGES: "${IMAGES}"}}
    volumes: ["../web:/app", /app/node_modules]
    ports: ["127.0.0.1:5173:5173"]
    mem_limit: 2g
  db:
    <<: *postgres
    command: run-postgres -h 0.0.0.0 -c hba_file=/etc/pg_hba.conf -c cluster_name=db
    volumes: ["rows:/var/lib/postgresql/data", "./pg_hba.conf:/etc/pg_hba.conf:ro"]
    shm_size: 128m
  test-db:
    <<: *postgres
    command: run-postgres -h 0.0.0.0 -c hba_file=/etc/pg_hba.conf -c cluster_name=test-db -c fsync=off
    volumes: ["./pg_hba.conf:/etc/pg_hba.conf:ro"]
  redis:
    image: ${IMAGES}/redis:1
    command: redis-server --protected-mode no --appendonly yes
    # A fresh clone lacks this directory.
    volumes: ["../.data/redis:/data"]

volumes:
  rows:
