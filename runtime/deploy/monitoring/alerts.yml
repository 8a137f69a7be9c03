# Alert rules for Prometheus. Those on `nbos_problem` fire for the problems that `nbos status` names.
groups:
  - name: nbos
    interval: 5s
    rules:
      - alert: NbosNoMajority
        expr: max by (node) (nbos_problem{kind="no_majority"})
        for: 5s
        labels: { severity: critical }
        annotations:
          summary: "The control nodes have no majority"
          description: "`nbos status` has the details and says what to do."
      - alert: NbosTooFewHosts
        expr: max by (node) (nbos_problem{kind="too_few_hosts"})
        for: 5s
        labels: { severity: critical }
        annotations:
          summary: "Too few hosts are up for a kernel to start"
          description: "`nbos status` has the details and says what to do."
      - alert: NbosSilent
        expr: absent(nbos_kernels)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No gateway reports on the cluster"
          description: "Check that the gateways run, and that Prometheus has a valid token."
      - alert: NbosNoLeader
        expr: sum(nbos_control_leader) == 0 and max(nbos_control_majority) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The control nodes elect no leader"
          description: "`nbos logs` and `nbos tree` show their errors."
      - alert: NbosTooFewReplicas
        expr: max by (node) (nbos_problem{kind="too_few_replicas"})
        for: 5s
        # Every restart of a host causes this one. The next one is worth a message.
        labels: { severity: info }
        annotations:
          summary: "A kernel has too few replicas"
          description: "`nbos status` has the details and says what to do."
      - alert: NbosTooFewReplicas
        expr: max by (node) (nbos_problem{kind="too_few_replicas"})
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Kernels have had too few replicas for 15 minutes"
          description: "`nbos status` has the details and says what to do."
      - alert: NbosGpuFailed
        expr: max by (node) (nbos_problem{kind="gpu_failed"})
        for: 5s
        labels: { severity: warning }
        annotations:
          summary: "A GPU of {{ $labels.node }} has failed"
          description: "`nbos status` has the details and says what to do."
      - alert: NbosDiskNearlyFull
        expr: max by (node) (nbos_problem{kind="disk_full"})
        for: 5s
        labels: { severity: warning }
        annotations:
          summary: "A disk of {{ $labels.node }} is nearly full"
          description: "`nbos status` has the details and says what to do."
      - alert: NbosCertificateEnding
        expr: max by (node) (nbos_problem{kind="certificate_ending"})
        for: 5s
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.node }} is about to end"
          description: "`nbos status` has the details and says what to do."
      - alert: NbosNodeDown
        expr: max by (node) (nbos_problem{kind="node_down"})
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} does not answer"
          description: "`nbos status` has the details and says what to do."
      - alert: NbosHostNotStarted
        expr: max(nbos_problem{kind="host_not_started"})
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "An added host does not start"
          description: "`nbos status` has the details and says what to do."
      - alert: NbosMemoryLow
        expr: max by (node) (nbos_memory_available_bytes / nbos_memory_total_bytes) < 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} has little memory left"
          description: "Shut down kernels there, or add a host."
      - alert: NbosScalingStuck
        expr: max(nbos_hosts_by_state{state="starting"}) > 0
        # A host also counts as starting while it waits in the queue of Slurm or Kubernetes.
        for: 1d
        labels: { severity: info }
        annotations:
          summary: "Hosts have been starting for a day"
          description: "`nbos hosts` names them, and `nbos logs` has the provider's errors."
      - alert: NbosScalingStuck
        expr: max(nbos_hosts_by_state{state="stopping"}) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Hosts have been stopping for an hour"
          description: "`nbos hosts` names them, and `nbos logs` has the provider's errors."
      - alert: NbosCellsWait
        expr: sum(nbos_cells_waiting) > 0
        for: 30m
        labels: { severity: info }
        annotations:
          summary: "Cells have been waiting for GPUs for half an hour"
          description: "`nbos top` shows the line, and who holds the GPUs."
      - alert: NbosVersionsDiffer
        expr: count(count by (version) (nbos_node_info)) > 1
        for: 1d
        labels: { severity: info }
        annotations:
          summary: "The nodes run different versions"
          description: "`nbos upgrade` finishes the upgrade."
