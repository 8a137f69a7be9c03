{{- range $role, $own := dict "control" .Values.control "host" .Values.hosts }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $.Release.Name }}-{{ $role }}
  labels: {{- include "nbos.labels" $ | nindent 4 }}
spec:
  replicas: {{ $own.count }}
  serviceName: {{ $.Release.Name }}-mesh
  # No node is ready before a majority of the control nodes runs.
  podManagementPolicy: Parallel
  # A host is ready when its replicas have caught up. Not every Kubernetes adds this margin to parallel pods.
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "nbos.labels" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $role }}
  template: {{- include "nbos.pod" (list $ $role) | nindent 4 }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storageClassName }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: { storage: {{ $own.storage }} }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $.Release.Name }}-{{ $role }}
  labels: {{- include "nbos.labels" $ | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "nbos.labels" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $role }}
{{- end }}
