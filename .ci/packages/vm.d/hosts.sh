# A registry and a git host for the virtual machine, on loopback. Call `isolate` first.
# shellcheck shell=bash disable=SC2154 # common.sh sets the variables.

# knot adds the Feature for an engine from this registry, so the machine finds it here.
registry=ghcr.io

call() { # path, option…
    curl --fail --silent --show-error --noproxy '*' --cacert "$work/cert.pem" --resolve "$registry:443:127.0.0.1" \
        "https://$registry$1" "${@:2}"
}

# Starts both, and lets the system in $work/root find and trust them.
start_hosts() {
    openssl req -x509 -newkey rsa:2048 -nodes -keyout "$work/key.pem" -out "$work/cert.pem" -subj /CN=knot 2>/dev/null \
        -addext basicConstraints=CA:FALSE -addext "subjectAltName=DNS:$registry"
    cat "$work/cert.pem" >>"$work/root/etc/ssl/certs/ca-certificates.crt"
    echo "10.0.2.2 $registry" >>"$work/root/etc/hosts"
    echo "{version: 0.1, storage: {filesystem: {rootdirectory: $work/images}}, http: {addr: '127.0.0.1:443',
        relativeurls: true, tls: {certificate: $work/cert.pem, key: $work/key.pem}}}" >"$work/registry.yml"
    docker-registry serve "$work/registry.yml" >/dev/null 2>&1 &
    mkdir "$work/git"
    busybox httpd -f -p 127.0.0.1:80 -h "$work/git" &
    eventually call /v2/
}

# Uploads a file, and prints its description.
upload() { # repository, media type, file
    local place digest
    place=$(call "/v2/$1/blobs/uploads/" --request POST --write-out '%header{location}')
    digest=sha256:$(sha256sum "$3" | cut -d ' ' -f 1)
    call "$place&digest=$digest" --upload-file "$3"
    echo "{\"mediaType\": \"$2\", \"digest\": \"$digest\", \"size\": $(stat --format %s "$3")}"
}

publish() { # repository, tag, description of the configuration, description of the layer
    local type=application/vnd.oci.image.manifest.v1+json
    call "/v2/$1/manifests/$2" --request PUT --header "Content-Type: $type" \
        --data "{\"schemaVersion\": 2, \"mediaType\": \"$type\", \"config\": $3, \"layers\": [$4]}"
}

push_image() { # repository, tar archive
    local layer
    layer=$(upload "$1" application/vnd.oci.image.layer.v1.tar "$2")
    jq '{architecture: "amd64", os: "linux", config: {}, rootfs: {type: "layers", diff_ids: [.digest]}}' <<<"$layer" >"$work/file"
    publish "$1" 1 "$(upload "$1" application/vnd.oci.image.config.v1+json "$work/file")" "$layer"
}

push_feature() { # repository, tag, directory
    local config
    echo '{}' >"$work/file"
    config=$(upload "$1" application/vnd.devcontainers "$work/file")
    tar --create --file "$work/file" --directory "$3" .
    publish "$1" "$2" "$config" "$(upload "$1" application/vnd.devcontainers.layer.v1+tar "$work/file")"
}

# The machine clones it from http://10.0.2.2/NAME.
push_repository() { # name, directory, devcontainer.json
    local checkout=$work/checkout-$1
    cp --recursive "$2" "$checkout"
    echo "$3" >"$checkout/.devcontainer.json"
    git -C "$checkout" init --quiet --initial-branch main
    git -C "$checkout" add .
    git -C "$checkout" -c user.name=knot -c user.email=knot@example.org commit --quiet --message "Add the files"
    git clone --quiet --bare "$checkout" "$work/git/$1"
    git -C "$work/git/$1" update-server-info
}
