{{- $monitor := .Values.serviceMonitor }}
{{- if $monitor.enabled }}
{{- $name := include "chronik.name" . }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "chronik.labels" . | nindent 4 }}
    {{- with $monitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  # The alerting rules and the dashboard expect the job name "chronik".
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "chronik.selector" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: http
      path: /metrics
      interval: {{ $monitor.interval }}
      {{- if .Values.security.enabled }}
      {{- $secret := $monitor.basicAuthSecretName | required "security needs serviceMonitor.basicAuthSecretName" }}
      scheme: https
      tlsConfig:
        # Prometheus connects to the pod's IP address, which is not in the certificate.
        serverName: {{ include "chronik.bootstrapHost" . }}
        ca:
          secret:
            name: {{ quote .Values.security.tls.secretName }}
            key: {{ quote .Values.security.tls.truststoreKey }}
      basicAuth:
        username: {name: {{ quote $secret }}, key: username}
        password: {name: {{ quote $secret }}, key: password}
      {{- end }}
      relabelings:
        # A pod keeps its name across restarts, but not its IP address.
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
        {{- if $monitor.strimziLabels }}
        - sourceLabels: [__meta_kubernetes_pod_name]
          regex: .*-([0-9]+)
          targetLabel: kubernetes_pod_name
          replacement: {{ $name }}-kafka-$1
        - {targetLabel: container, replacement: kafka}
        - {sourceLabels: [__meta_kubernetes_namespace], targetLabel: namespace}
        - {sourceLabels: [__meta_kubernetes_pod_node_name], targetLabel: node_name}
        - {targetLabel: strimzi_io_cluster, replacement: {{ $name }}}
        - {targetLabel: strimzi_io_kind, replacement: Kafka}
        - {targetLabel: strimzi_io_name, replacement: {{ $name }}-kafka}
        {{- end }}
{{- end }}
