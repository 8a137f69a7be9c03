image:
  # `runtime/deploy/package image` builds it. Push it to a registry that your cluster reaches.
  repository: localhost/nbos
  # The default is the chart's appVersion.
  tag: ""
  pullSecrets: []

# The number of hosts that keep each session.
replicas: 3

# With true, each user's cells run under an account of their own. The pods then start as root with SYS_ADMIN.
isolation: false

# With `required`, no two hosts share a machine, and no two control nodes. A cluster's autoscaler ignores `preferred`.
antiAffinity: preferred

# The control nodes, which are also the gateways. Their number is 1, 3 or 5, and cannot change after the installation.
control:
  count: 3
  storage: 20Gi
  resources:
    requests: { cpu: 100m, memory: 256Mi }
  nodeSelector: {}
  tolerations: []

hosts:
  # The hosts that are always there. They are at least as many as `replicas`.
  count: 3
  # The most hosts. Above `count`, nbos makes and deletes pods as the demand changes.
  max: 3
  # The seconds for which an added host must be unneeded before it goes.
  coolDown: 600
  # The number of `nvidia.com/gpu` of each host.
  gpus: 1
  # With true, the GPUs are simulated and none is asked of Kubernetes.
  simulated: false
  storage: 100Gi
  # This is enough for a trial only. For real work, set the request and the limit of memory to what all cells of a host may have.
  resources:
    requests: { cpu: 500m, memory: 2Gi }
  # The size of /dev/shm, through which torch's data loaders pass their batches.
  sharedMemory: 8Gi
  runtimeClassName: ""
  # NVIDIA's older drivers name processes by the machine's ids. See "Kubernetes" in the manual.
  hostPID: false
  nodeSelector: {}
  tolerations:
    - { key: nvidia.com/gpu, operator: Exists, effect: NoSchedule }
  # More volumes for the cells, such as data sets.
  volumes: []
  volumeMounts: []

# The class of the volumes. The default is the cluster's.
storageClassName: ""

# The seconds that a running cell has to end when its pod terminates.
stopGrace: 60

# A Secret of your own with the keys `token` and `mesh`, and `client` for [login]. Without it the chart makes one.
# Argo CD and `helm template` need your own. Hosts get only `mesh`, `mesh.next`, `node.pem`, `node.key` and `ca.pem`.
existingSecret: ""

# The path below which browsers reach nbos.
baseUrl: /

service:
  type: ClusterIP
  port: 80

ingress:
  enabled: false
  className: ""
  host: ""
  # The Secret with the certificate of the host.
  tlsSecret: ""
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: "0"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"

# More tables of cluster.toml, such as [login]. A change replaces all pods.
config: ""

# The tables that nodes read again while they run, such as [prices] and [[users.limits]]. A change replaces no pod.
liveConfig: ""

metrics:
  # A Secret whose key `token` may read the metrics. With it, the chart makes a PodMonitor for the Prometheus Operator.
  tokenSecret: ""
  # The labels by which your Prometheus chooses its monitors.
  labels: {}

# More variables of all nodes. NBOS_TABLE__KEY sets a key of a table that the chart writes.
env: {}
