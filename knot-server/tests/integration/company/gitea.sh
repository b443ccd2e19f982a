#!/bin/bash
# Runs a Gitea with its files in the working directory, and the admin `anna`, whose access token is in the file `token`.
#
#     gitea.sh PROGRAM URL ADDRESS PORT SSH_PORT PASSWORD [CERTIFICATE KEY]
set -euo pipefail
program=$1 url=$2 address=$3 port=$4 ssh_port=$5 password=$6

cat >app.ini <<END
RUN_USER = nobody
WORK_PATH = $PWD
[server]
PROTOCOL = ${url%%:*}
ROOT_URL = $url/
HTTP_ADDR = $address
HTTP_PORT = $port
CERT_FILE = ${7:-}
KEY_FILE = ${8:-}
OFFLINE_MODE = true
LFS_START_SERVER = true
START_SSH_SERVER = true
BUILTIN_SSH_SERVER_USER = git
SSH_LISTEN_HOST = $address
SSH_PORT = $ssh_port
SSH_SERVER_HOST_KEYS = $PWD/host_key
GRACEFUL_HAMMER_TIME = 0s
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
[cron.update_checker]
ENABLED = false
[actions]
ENABLED = false
[log]
LEVEL = Warn
END
ssh-keygen -q -t ed25519 -N '' -f host_key

# Gitea must not run as root.
gitea=(unshare --map-user=nobody --map-group=nogroup env -i "PATH=$PATH" "HOME=$PWD" USER=nobody "$program" --config "$PWD/app.ini")
"${gitea[@]}" migrate
"${gitea[@]}" admin user create --admin --username anna --email anna@example.org --password "$password" --must-change-password=false
"${gitea[@]}" admin user generate-access-token --username anna --scopes all --raw | tail -n 1 >token
exec "${gitea[@]}" web
