#!/bin/bash
# Spaces clone from Gitea and push to it, with a token and with an SSH key. Then Gitea signs its user in, with a group.
# shellcheck source=common.sh
. "$(dirname "$0")/common.sh"
gitea=$1 ssh=$2 token=$3 password=$4

api() { # route [body]
    curl -sS --fail-with-body --user "anna:$password" ${2:+--json "$2"} "$gitea/api/v1$1"
}

browse() { curl -fsSL --cookie cookies --cookie-jar cookies "$@"; }

# Submits the hidden fields of a page, and further ones.
submit() { # page url field…
    local field fields arguments=()
    mapfile -t fields < <(sed -n 's/.*type="hidden" name="\([^"]*\)" value="\([^"]*\)".*/\1=\2/p' "$1")
    for field in "${fields[@]}" "${@:3}"; do arguments+=(--data-urlencode "$field"); done
    browse "${arguments[@]}" "$2"
}

clone_and_push() { # name address
    knot space create "$1" --template code --repo "$2"
    knot space exec "$1" -- sh -ec "test -e README.md; git commit -q --allow-empty -m Try; git push -q origin HEAD:$1"
    api "/repos/anna/app/branches/$1" >/dev/null
}

start_cluster 1
api /user/repos '{"name": "app", "private": true, "auto_init": true, "readme": "Default"}' >/dev/null
knot template apply - <<END
name: code
platform: local
repositories: ["$gitea/anna", "ssh://$ssh/anna"]
END
knot secret add token --kind token --scope "$gitea/anna" <<<"$token"
clone_and_push by-token "$gitea/anna/app"
key=$(knot secret add key --kind ssh-key --scope template:code | grep -o 'ssh-ed25519 [^ ]*')
api /user/keys "{\"title\": \"knot\", \"key\": \"$key\"}" >/dev/null
clone_and_push by-key "ssh://git@$ssh/anna/app.git"

api /orgs '{"username": "ops"}' >/dev/null
api /user/applications/oauth2 \
    "{\"name\": \"knot\", \"confidential_client\": true, \"redirect_uris\": [\"$KNOT_URL/sign-in/callback\"]}" >client.json
jq -r .client_secret client.json | knot provider add gitea --issuer "$gitea" --client-id "$(jq -r .client_id client.json)" \
    --client-secret-stdin --new-users --groups-claim groups
knot group create ops --provider gitea --external-id ops
browse "$KNOT_URL/sign-in/with/gitea" >login.html
submit login.html "$gitea/user/login" user_name=anna "password=$password" >grant.html
submit grant.html "$gitea/login/oauth/grant" granted=true >home.html
browse "$KNOT_URL/api/v1/me" | tee me.log | jq -e '.name == "anna" and .groups == ["ops"]'
