#!/bin/bash
# The company's network and its way out. The laptop is on the switch, so it also runs the name server, Squid, and the
# sites that stand in for the internet. These have the address 203.0.113.1. No route leaves the namespaces.
set -euo pipefail
umask 022
sites=(git.example.com downloads.example.com registry-1.docker.io)

certificate() { # name option…
    openssl req -x509 -newkey rsa:2048 -nodes -subj "/CN=$1" -keyout "$1.key" -out "$1.pem" "${@:2}" 2>/dev/null
}

switch() {
    ip address add fd00::fe/64 dev switch nodad
    ip address add 203.0.113.1/32 dev lo
    nft -f - <<END
table inet company {
    chain input {
        type filter hook input priority filter; policy drop;
        ct state established,related accept
        iif lo accept
        meta l4proto ipv6-icmp accept
        udp dport 53 accept
        tcp dport 3128 accept
    }
}
END
    printf '%s proxy.example.org\n' 10.0.0.254 fd00::fe >records
    for n in 1 2 3; do printf "%s knot$n.example.org knot.example.org\n" 10.0.0.$n fd00::$n; done >>records
    dnsmasq --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --addn-hosts="$PWD/records" --user=root \
        --pid-file=/run/dnsmasq.pid --log-facility="$PWD/dnsmasq.log"
    printf '%s\n' '127.0.0.1 localhost' "203.0.113.1 ${sites[*]}" >/etc/hosts
    echo 'nameserver 10.0.0.254' >/etc/resolv.conf
}

# Gives a server other records.
records() { # number address…
    sed -i "/ knot$1\./d" records
    printf "%s knot$1.example.org\n" "${@:2}" >>records
    kill -HUP "$(</run/dnsmasq.pid)"
}

# Moves a file to the registry, and prints its descriptor.
blob() { # file type
    local digest
    digest=sha256:$(sha256sum <"$1" | cut -c -64)
    printf '{"mediaType": "application/vnd.oci.image.%s", "digest": "%s", "size": %d}' "$2" "$digest" "$(wc -c <"$1")"
    mv "$1" "www/$digest"
}

# Serves a file, a Feature that downloads it, and one image under every name.
internet() {
    local names
    names=$(printf ',DNS:%s' "${sites[@]}")
    certificate public
    certificate sites -CA public.pem -CAkey public.key -addext basicConstraints=CA:FALSE -addext "subjectAltName=${names#,}"
    mkdir -p www feature /var/lib/nginx
    echo downloaded >www/greeting
    echo '{"id": "tool", "version": "1.0.0"}' >feature/devcontainer-feature.json
    printf '%s\n' '#!/bin/sh' 'curl -fsS -o /from-feature https://downloads.example.com/greeting' >feature/install.sh
    tar -C feature -czf www/devcontainer-feature-tool.tgz .
    recipe/image.sh >layer
    printf '{"os": "linux", "architecture": "%s", "config": {}, "history": [{}], "rootfs": {"type": "layers", "diff_ids": ["sha256:%s"]}}' \
        "$(dpkg --print-architecture)" "$(sha256sum <layer | cut -c -64)" >config
    printf '{"schemaVersion": 2, "config": %s, "layers": [%s]}' \
        "$(blob config config.v1+json)" "$(blob layer layer.v1.tar)" >www/manifest
    cat >nginx.conf <<END
user root;
events {}
http {
    access_log off;
    server {
        listen 203.0.113.1:443 ssl;
        ssl_certificate sites.pem;
        ssl_certificate_key sites.key;
        root $PWD/www;
        location = /v2/ { return 200; }
        location ~ /blobs/(.*) { try_files /\$1 =404; }
        location ~ /manifests/ {
            default_type application/vnd.oci.image.manifest.v1+json;
            try_files /manifest =404;
        }
    }
}
END
    nginx -e "$PWD/nginx.log" -c "$PWD/nginx.conf"
}

# Starts Squid, or restarts it. It demands a password, and signs all sites with the CA of this name.
proxy() { # name
    [ -e "$1.pem" ] || certificate "$1"
    if [ -e proxy-password ]; then
        kill -KILL "$(</run/squid.pid)"
        while [ -n "$(ss -Hlt sport 3128)" ]; do sleep 0.1; done
        rm /run/squid.pid
    fi
    # A URL must escape these characters.
    echo 'p@ss:w/rd%#1' >proxy-password
    echo http://knot:p%40ss%3Aw%2Frd%25%231@proxy.example.org:3128 >proxy-url
    mount -t tmpfs none /dev/shm
    install -d -o proxy /var/lib/squid
    cat "$1.pem" "$1.key" >/var/lib/squid/signer.pem
    cp public.pem /var/lib/squid
    echo "knot:$(openssl passwd -6 -in proxy-password)" >/var/lib/squid/users
    cat >/var/lib/squid/squid.conf <<END
http_port 3128 ssl-bump tls-cert=/var/lib/squid/signer.pem generate-host-certificates=on
sslcrtd_program /usr/lib/squid/security_file_certgen
tls_outgoing_options cafile=/var/lib/squid/public.pem
acl connecting at_step SslBump1
ssl_bump peek connecting
ssl_bump bump all
auth_param basic program /usr/lib/squid/basic_ncsa_auth /var/lib/squid/users
acl staff proxy_auth REQUIRED
acl internet dstdomain -n ${sites[*]}
http_access allow staff internet
http_access deny all
cache deny all
email_err_data off
pinger_enable off
netdb_filename none
max_filedescriptors 1024
visible_hostname proxy.example.org
access_log stdio:/var/lib/squid/access.log
cache_log /var/lib/squid/cache.log
END
    squid -N -f /var/lib/squid/squid.conf >squid.log 2>&1 &
    until [ -n "$(ss -Hlt sport 3128)" ]; do kill -0 $! && sleep 0.1 || exit; done
}

# Gives a server IPv6, the name server, and the files for the proxy. It may open only the connections of firewall.md.
server() {
    ip address add "fd00::${NAME#knot}/64" dev eth0 nodad
    ip route add default via 10.0.0.254
    ip route add default via fd00::fe
    echo 'nameserver 10.0.0.254' >/etc/resolv.conf
    echo '127.0.0.1 localhost' >/etc/hosts
    # So knot1 advertises an address, as on Debian, and the others advertise names with two records.
    [ "$NAME" != knot1 ] || echo '127.0.1.1 knot1.example.org knot1 knot.example.org' >>/etc/hosts
    nft -f - <<END
table inet firewall {
    chain output {
        type filter hook output priority filter; policy drop;
        ct state established,related accept
        oif lo accept
        meta l4proto ipv6-icmp accept
        udp dport { 53, 7300 } accept
        tcp dport 3128 accept
    }
}
END
    cp laptop/company.pem /etc/knot/ca.pem
    install -m 600 laptop/proxy-password /etc/knot
    # Stands in for the settings of Docker's unit.
    install /dev/stdin /usr/local/bin/dockerd <<END
#!/bin/sh
export HTTPS_PROXY=$(<laptop/proxy-url) SSL_CERT_FILE=/etc/knot/ca.pem
exec $(command -v dockerd) "\$@"
END
}

"$@"
