{{- $external := .Values.external }}
{{- if $external.enabled }}
{{- if not (or .Values.security.enabled $external.allowInsecure) }}
{{- fail "external.enabled would expose an unauthenticated listener; set security.enabled or external.allowInsecure" }}
{{- end }}
{{- if and (eq $external.type "LoadBalancer") (gt (int .Values.replicas) 1) (not (contains "{id}" $external.host)) }}
{{- fail "external.host must contain {id}, because each pod has its own load balancer" }}
{{- end }}
{{- $name := include "chronik.name" . }}
{{- range $id := until (int .Values.replicas) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $id }}-external
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "chronik.labels" $ | nindent 4 }}
  {{- with $external.annotations }}
  annotations:
    {{- range $key, $value := . }}
    {{ quote $key }}: {{ replace "{id}" (toString $id) $value | quote }}
    {{- end }}
  {{- end }}
spec:
  type: {{ $external.type }}
  # A node can lead partitions while it is not ready, for example while its other replicas catch up.
  publishNotReadyAddresses: true
  selector:
    {{- include "chronik.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $id }}
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  ports:
    - name: external
      port: {{ $external.port }}
      targetPort: external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.firstNodePort $id }}
      {{- end }}
{{- end }}
{{- end }}
