apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "chronik.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "chronik.labels" . | nindent 4 }}
spec:
  # Any two pods can share a partition, however many pods there are.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "chronik.selector" . | nindent 6 }}
