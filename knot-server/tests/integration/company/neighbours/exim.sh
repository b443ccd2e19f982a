#!/bin/bash
# Exim accepts the test message of a channel in plain, with STARTTLS and with TLS. It only queues mail.
# shellcheck source=common.sh
. "$(dirname "$0")/common.sh"

certify() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "$@" 2>>openssl.log; }
certify -subj /CN=company -keyout ca.key -out ca.pem
certify -subj /CN=localhost -keyout key.pem -out cert.pem -CA ca.pem -CAkey ca.key \
    -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE
chmod a+rX . key.pem cert.pem
install -d -o Debian-exim spool
cat >exim.conf <<END
primary_hostname = mail.example.org
keep_environment =
spool_directory = $PWD/spool
log_file_path = $PWD/spool/%s.log
pid_file_path = $PWD/spool/pid
local_interfaces = 127.0.0.1
daemon_smtp_ports = 25 : 465 : 587
tls_on_connect_ports = 465
tls_certificate = $PWD/cert.pem
tls_privatekey = $PWD/key.pem
queue_only
acl_smtp_rcpt = accept
acl_smtp_data = accept verify = header_syntax
begin authenticators
login:
  driver = plaintext
  public_name = LOGIN
  server_prompts = Username:: : Password::
  server_condition = \${if eq{\$auth1 \$auth2}{knot se/cret}}
END
exim4 -C "$PWD/exim.conf" -bdf 2>exim.log &
eventually listens 587
SSL_CERT_FILE=$PWD/ca.pem start_cluster 1

send() { # url
    knot channel set mail email "$1" --from knot@example.org --to ops@example.org && knot channel test mail
}
send smtp://localhost
send 'smtp://knot:se%2Fcret@localhost:587?tls=required'
send smtps://knot:se%2Fcret@localhost
if send smtps://knot:wrong@localhost 2>refusal.log; then false; fi
grep 535 refusal.log
# In the name of a protocol, s stands for TLS, and a for a sign-in.
cp spool/main.log .
[ "$(grep -o ' P=[a-z]*' main.log | tr -d '\n')" = ' P=esmtp P=esmtpsa P=esmtpsa' ]
