{{/* The name of the StatefulSet. Kubernetes appends a hash of 11 characters to it in a label of at most 63. */}}
{{- define "chronik.name" -}}
{{- $name := contains .Chart.Name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) -}}
{{- $name | trunc 50 | trimSuffix "-" -}}
{{- end -}}

{{/* The DNS domain of the pods, which the headless Service provides. */}}
{{- define "chronik.domain" -}}
{{ include "chronik.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* The DNS name through which clients find the cluster. */}}
{{- define "chronik.bootstrapHost" -}}
{{ include "chronik.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "chronik.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "chronik.labels" -}}
{{ include "chronik.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end -}}

{{/* The settings that all nodes share. files/start.sh adds the others. */}}
{{- define "chronik.properties" -}}
{{- $security := .Values.security -}}
{{- $clients := $security.enabled | ternary "SASL_SSL" "PLAINTEXT" -}}
{{- $nodes := $security.enabled | ternary "SSL" "PLAINTEXT" -}}
{{- $external := .Values.external.enabled | ternary ",EXTERNAL://:9094" "" -}}
{{- /* The data is in a subdirectory, so that an operator can move files aside on the same volume. */ -}}
{{- $fixed := dict
  "log.dirs" "/var/lib/kafka/data/node"
  "listeners" (printf "CLIENTS://:9092,NODES://:9093%s" $external)
  "listener.security.protocol.map" (printf "CLIENTS:%s,NODES:%s,EXTERNAL:%s" $clients $nodes $clients)
  "inter.broker.listener.name" "NODES"
  "http.listener" ":9644"
  "allow.insecure.listeners" (not $security.enabled)
-}}
{{- $defaults := dict -}}
{{- if ge (int .Values.replicas) 3 -}}
  {{- $defaults = dict "default.replication.factor" 3 "min.insync.replicas" 2 -}}
{{- end -}}
{{- if $security.enabled -}}
  {{- $superUsers := concat (list "User:admin" (printf "User:%s" $security.tls.subject)) $security.superUsers -}}
  {{- $_ := set $defaults "sasl.enabled.mechanisms" "SCRAM-SHA-512" -}}
  {{- $fixed = merge (dict
    "ssl.keystore.type" "PEM"
    "ssl.keystore.location" "/etc/kafka/secrets/keystore.pem"
    "ssl.truststore.type" "PEM"
    "ssl.truststore.location" "/etc/kafka/secrets/truststore.pem"
    "listener.name.nodes.ssl.client.auth" "required"
    "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    "super.users" (join ";" $superUsers)
    "http.security.listener.name" "CLIENTS"
  ) $fixed -}}
{{- end -}}
{{- $perPod := list
  "node.id" "broker.id" "broker.rack" "advertised.listeners" "process.roles" "sasl.jaas.config"
  "controller.quorum.bootstrap.servers" "controller.quorum.voters"
-}}
{{- $settings := merge (dict) $defaults $fixed -}}
{{- range $key, $value := .Values.config -}}
  {{- if or (hasKey $fixed $key) (has $key $perPod) -}}
    {{- fail (printf "config must not contain %s, because the chart sets it" $key) -}}
  {{- end -}}
  {{- $_ := set $settings $key $value -}}
{{- end -}}
{{- range $key, $value := $settings -}}
{{- if kindIs "string" $value -}}
{{ $key }}={{ $value | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{ else if not (kindIs "invalid" $value) -}}
{{- /* Without toJson, Helm prints a large number with an exponent. */ -}}
{{ $key }}={{ toJson $value }}
{{ end -}}
{{- end -}}
{{- end -}}
