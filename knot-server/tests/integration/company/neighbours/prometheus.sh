#!/bin/bash
# Prometheus scrapes two servers, evaluates the alert rules, and answers each query of the dashboard.
# shellcheck source=common.sh
. "$(dirname "$0")/common.sh"
examples=$1

has_data() { # query
    curl -fsS http://127.0.0.1:9090/api/v1/query --data-urlencode "query=$1" | jq -e '.data.result != []'
}

has_evaluated_all_rules() {
    curl -fsS http://127.0.0.1:9090/api/v1/rules |
        jq -e --argjson all "$(grep -c -- '- alert:' "$examples/alerts.yml")" \
            '[.data.groups[].rules[] | select(.health == "ok")] | length == $all'
}

start_cluster 2
knot space create dev --template shell --start
cat >prometheus.yml <<END
global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: ["$examples/alerts.yml"]
scrape_configs:
  - job_name: knot
    static_configs: [{targets: ["127.0.0.1:7390", "127.0.0.1:7391"]}]
END
prometheus --config.file=prometheus.yml --storage.tsdb.path=series --web.listen-address=127.0.0.1:9090 2>prometheus.log &
eventually has_data 'sum(up) == 2'
eventually has_evaluated_all_rules
jq -er '.panels[].targets[].expr' "$examples/dashboard.json" >queries
while read -r query; do eventually has_data "$query"; done <queries
