# For `promtool test rules`: a restart and a wait in a queue cause no warning, and a lasting loss does.
rule_files: [../../runtime/deploy/monitoring/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'nbos_problem{kind="too_few_replicas"}', values: "1x4 stale _x120 1x30" }
      - { series: 'nbos_hosts_by_state{state="starting"}', values: "1x160" }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing", severity="warning"}[2h])
        eval_time: 2h
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing", severity="warning"})
        eval_time: 150m
        exp_samples: [{ labels: '{alertname="NbosTooFewReplicas"}', value: 1 }]
