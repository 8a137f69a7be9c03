{{- define "nbos.labels" -}}
app.kubernetes.io/name: nbos
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "nbos.gpus" -}}
{{ if or .Values.hosts.simulated (not .Values.hosts.gpus) }}{ simulated = {{ .Values.hosts.gpus }} }{{ else }}{ nvml = true }{{ end }}
{{- end }}

{{- define "nbos.config" -}}
{{- $name := .Release.Name -}}
{{- if not (has (int .Values.control.count) (list 1 3 5)) }}{{ fail "control.count must be 1, 3 or 5" }}{{ end -}}
{{- if lt (int .Values.hosts.count) (int .Values.replicas) }}{{ fail "hosts.count must be at least replicas" }}{{ end -}}
{{- if not (has (.Values.antiAffinity | default "preferred") (list "preferred" "required")) }}{{ fail "antiAffinity must be preferred or required" }}{{ end -}}
{{- if not (kindIs "bool" (.Values.isolation | default false)) }}{{ fail "isolation must be true or false" }}{{ end -}}
{{- if and .Values.isolation .Values.hosts.hostPID }}{{ fail "isolation cannot go with hosts.hostPID: users of two pods could have the same id" }}{{ end -}}
[cluster]
name = {{ $name | quote }}
replicas = {{ .Values.replicas }}

[cells]
stop_grace = {{ .Values.stopGrace }}

[objects]
port = 7602

[gateway]
base_url = {{ .Values.baseUrl | quote }}
# The ingress has the certificate.
plain_http = true
{{- if gt (int .Values.hosts.max) (int .Values.hosts.count) }}

[scheduler]
cool_down = {{ .Values.hosts.coolDown }}
hosts = { provider = "kubernetes", min = {{ .Values.hosts.count }}, max = {{ .Values.hosts.max }}, gpus = {{ include "nbos.gpus" . }} }

[kubernetes]
pod_template = {{ $name | quote }}
{{- end }}
{{- range $number := until (int .Values.control.count) }}

[[node]]
name = "{{ $name }}-control-{{ $number }}"
roles = ["control", "gateway"]
mesh = "{{ $name }}-control-{{ $number }}.{{ $name }}-mesh:7601"
gateway = "0.0.0.0:8888"
{{- end }}
{{- range $number := until (int .Values.hosts.count) }}

[[node]]
name = "{{ $name }}-host-{{ $number }}"
roles = ["host"]
mesh = "{{ $name }}-host-{{ $number }}.{{ $name }}-mesh:7601"
gpus = {{ include "nbos.gpus" $ }}
{{- end }}

{{ .Values.config }}
{{- end }}

{{/* The pod of a node. The argument is a list of the chart's context and the role: control, host or added. */}}
{{- define "nbos.pod" -}}
{{- $ := index . 0 -}}
{{- $role := index . 1 -}}
{{- $isControl := eq $role "control" -}}
{{- $own := ternary $.Values.control $.Values.hosts $isControl -}}
{{- $image := printf "%s:%s" $.Values.image.repository ($.Values.image.tag | default $.Chart.AppVersion) -}}
metadata:
  labels:
    {{- include "nbos.labels" $ | nindent 4 }}
    app.kubernetes.io/component: {{ $role }}
    nbos/keeps: {{ ternary "control" "sessions" $isControl }}
  annotations:
    checksum/config: {{ include "nbos.config" $ | sha256sum }}
spec:
  enableServiceLinks: false
  {{- if $isControl }}
  serviceAccountName: {{ $.Release.Name }}
  {{- else }}
  # Cells run here, and must not reach the API of Kubernetes.
  automountServiceAccountToken: false
  hostPID: {{ $own.hostPID }}
  {{- with $own.runtimeClassName }}
  runtimeClassName: {{ . }}
  {{- end }}
  {{- end }}
  # After its grace time a cell is interrupted, and its session is saved and handed over.
  terminationGracePeriodSeconds: {{ add $.Values.stopGrace 100 }}
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: { type: RuntimeDefault }
  imagePullSecrets: {{ toJson $.Values.image.pullSecrets }}
  nodeSelector: {{ toJson $own.nodeSelector }}
  tolerations: {{ toJson $own.tolerations }}
  affinity:
    podAntiAffinity:
      {{- $kin := set (include "nbos.labels" $ | fromYaml) "nbos/keeps" (ternary "control" "sessions" $isControl) }}
      {{- $machine := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $kin) }}
      {{- if eq (toString $.Values.antiAffinity) "required" }}
      requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $machine }}]
      {{- else }}
      preferredDuringSchedulingIgnoredDuringExecution:
        - { weight: 100, podAffinityTerm: {{ toJson $machine }} }
      {{- end }}
  initContainers:
    - name: secrets
      image: {{ $image }}
      command:
        - sh
        - -ec
        - |
          mkdir -p /data/notebooks
          umask 077
          mkdir -p /data/state/secrets
          rm -f /data/state/secrets/mesh.next
          install -m 600 /secrets/* /data/state/secrets
      securityContext: &confined
        allowPrivilegeEscalation: false
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: data, mountPath: /data }
        - { name: secrets, mountPath: /secrets }
  containers:
    - name: nbos
      image: {{ $image }}
      args: [node, --config, /etc/nbos/cluster.toml, --state-dir, /data/state{{ if ne $role "added" }}, "$(POD)"{{ end }}]
      workingDir: /data/notebooks
      {{- if $.Values.isolation }}
      command: [tini, -s, --, sh, -c, {{ $.Files.Get "isolated.sh" | replace "$" "$$" | toJson }}, isolated]
      # A privileged container would have all GPUs of its machine.
      securityContext:
        runAsNonRoot: false
        runAsUser: 0
        runAsGroup: 0
        capabilities: { drop: [ALL], add: [CHOWN, DAC_OVERRIDE, KILL, SETGID, SETUID, SYS_ADMIN, SYS_PTRACE] }
        # The default profile forbids all mounts.
        appArmorProfile: { type: Unconfined }
      {{- else }}
      securityContext: *confined
      {{- end }}
      env:
        {{- if $.Values.isolation }}
        - { name: NBOS_KERNEL__ISOLATION, value: user }
        {{- end }}
        - name: NBOS_MACHINE
          valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
        - name: NBOS_ZONE
          valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
        - { name: NBOS_WATCH_CONFIG, value: "true" }
        - name: POD
          valueFrom: { fieldRef: { fieldPath: metadata.name } }
        - { name: NBOS_LOG_FORMAT, value: json }
        {{- range $name, $value := $.Values.env }}
        - { name: {{ $name | quote }}, value: {{ $value | toString | quote }} }
        {{- end }}
      ports:
        - { name: mesh, containerPort: 7601 }
        {{- if $isControl }}
        - { name: http, containerPort: 8888 }
        {{- end }}
      # A node listens when its Python environment is made, which takes minutes for packages that the image lacks.
      startupProbe:
        httpGet: { path: /healthz, port: mesh }
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 900
      # A restart cuts a cell of hours, so only five minutes of silence cause one.
      livenessProbe:
        httpGet: { path: /healthz, port: mesh }
        periodSeconds: 30
        timeoutSeconds: 20
        failureThreshold: 10
      # Without a majority, running kernels still work, and the page says what is wrong. So the pods stay in the Service.
      readinessProbe:
        httpGet: { path: "/readyz?exclude=majority", port: mesh }
        periodSeconds: 2
        timeoutSeconds: 5
      {{- $resources := deepCopy $own.resources }}
      {{- if and (not $isControl) (not $own.simulated) $own.gpus }}
      {{- $resources = merge (dict "limits" (dict "nvidia.com/gpu" $own.gpus)) $resources }}
      {{- end }}
      resources: {{ toJson $resources }}
      volumeMounts:
        - { name: data, mountPath: /data }
        - { name: config, mountPath: /etc/nbos }
        {{- if $.Values.isolation }}
        # The image's own file system allows no idmapped mount.
        - { name: sockets, mountPath: /tmp }
        {{- end }}
        {{- if not $isControl }}
        - { name: shm, mountPath: /dev/shm }
        {{- range $own.volumeMounts }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
  volumes:
    - name: config
      configMap: { name: {{ $.Release.Name }} }
    - name: secrets
      secret:
        secretName: {{ $.Values.existingSecret | default $.Release.Name }}
        defaultMode: 0440
        {{- if not $isControl }}
        # Without isolation, cells can read this pod's secrets, so it gets only those of the mesh.
        optional: true
        items:
          {{- range list "mesh" "mesh.next" "node.pem" "node.key" "ca.pem" }}
          - { key: {{ . }}, path: {{ . }} }
          {{- end }}
        {{- end }}
    {{- if $.Values.isolation }}
    - { name: sockets, emptyDir: {} }
    {{- end }}
    {{- if eq $role "added" }}
    - { name: data, emptyDir: {} }
    {{- end }}
    {{- if not $isControl }}
    - name: shm
      emptyDir: { medium: Memory, sizeLimit: {{ $own.sharedMemory }} }
    {{- range $own.volumes }}
    - {{ toJson . }}
    {{- end }}
    {{- end }}
{{- end }}
