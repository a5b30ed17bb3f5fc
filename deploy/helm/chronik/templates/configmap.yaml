{{- $nodes := list }}
{{- range until (int .Values.replicas) }}
{{- $nodes = append $nodes (printf "%s-%d.%s:9093" (include "chronik.name" $) . (include "chronik.domain" $)) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "chronik.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "chronik.labels" . | nindent 4 }}
data:
  nodes: {{ join "," $nodes | quote }}
