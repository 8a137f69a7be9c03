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
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels:
                {{- include "nbos.labels" $ | nindent 16 }}
                nbos/keeps: {{ ternary "control" "sessions" $isControl }}
  initContainers:
    - name: secrets
      image: {{ $image }}
      command: [sh, -ec, "mkdir -p /data/notebooks && umask 077 && mkdir -p /data/state/secrets && install -m 600 /secrets/* /data/state/secrets"]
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
      securityContext: *confined
      env:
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
        # Cells can read this pod's secrets, so it gets only the one that it needs.
        items: [{ key: mesh, path: mesh }]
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
