#!/bin/bash
# Writes the app, a certificate and a Caddyfile into the current directory. Prints the hash by which Chromium trusts the key.
set -euo pipefail
modules=1000

# Module n imports the modules 10n + 1 to 10n + 10, and counts itself and all below it.
mkdir -p app/src
for ((n = 0; n < modules; n++)); do
    {
        count=1
        for ((child = 10 * n + 1; child <= 10 * n + 10 && child < modules; child++)); do
            echo "import { count as count$child } from './m$child.ts'"
            count+=" + count$child"
        done
        echo "export const count: number = $count"
        for row in {1..10}; do
            echo "export function row$row(name: string): string { return '<li>Row $row of module $n: ' + name + '</li>' }"
        done
    } >"app/src/m$n.ts"
done
echo "if (count === $modules) document.title = 'loaded'" >>app/src/m0.ts
echo '<!doctype html><link rel="icon" href="data:,"><script type="module" src="/src/m0.ts"></script>' >app/index.html
echo 'export default { server: { host: "127.0.0.1", allowedHosts: [".spaces.knot.test"] } }' >app/vite.config.mjs

cat >Caddyfile <<'END'
{
	admin off
	auto_https off
}

:443 {
	tls certificate.pem key.pem
	reverse_proxy 10.0.0.1:3000 {
		flush_interval -1
	}
}
END
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=knot.test \
    -addext 'subjectAltName=DNS:knot.test,DNS:*.spaces.knot.test' -keyout key.pem -out certificate.pem
openssl pkey -in key.pem -pubout -outform der | openssl dgst -sha256 -binary | base64
