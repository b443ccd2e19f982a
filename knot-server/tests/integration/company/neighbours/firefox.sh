#!/bin/bash
# Firefox signs in, sees a new space without a reload, and uses its terminal.
# shellcheck source=common.sh
. "$(dirname "$0")/common.sh"

start_cluster 1
mkdir profile
{
    for name in app.update.auto app.normandy.enabled extensions.update.enabled datareporting.policy.dataSubmissionEnabled \
        network.captive-portal-service.enabled network.connectivity-service.enabled network.manage-offline-status \
        browser.safebrowsing.{malware,phishing}.enabled dom.push.connection.enabled nimbus.rollouts.enabled; do
        echo "user_pref(\"$name\", false);"
    done
    echo 'user_pref("network.dns.disabled", true);'
} >profile/user.js
MOZ_CRASHREPORTER_DISABLE=1 firefox-esr --headless --marionette --no-remote --profile profile about:blank >firefox.log 2>&1 &
eventually listens 2828
python3 "$(dirname "$0")/firefox.py" "$KNOT_URL" "$(jq -r .admin.password cluster.json)"
