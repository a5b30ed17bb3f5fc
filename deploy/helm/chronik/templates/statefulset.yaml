{{- $name := include "chronik.name" . }}
{{- $security := .Values.security }}
{{- $scheme := $security.enabled | ternary "HTTPS" "HTTP" }}
{{- $stopWait := ge (int .Values.replicas) 3 | ternary (int .Values.safeToStopWaitSeconds) 0 }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "chronik.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # A pod becomes ready only when a majority is running, and in a new cluster only when all pods are. An update still
  # replaces one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels: {{- include "chronik.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "chronik.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        # A ConfigMap changes in place, so a bad value in it would also reach the pods that an update has not replaced.
        chronik/server.properties: |
          {{- include "chronik.properties" . | trim | nindent 10 }}
        chronik/start.sh: |
          {{- .Files.Get "files/start.sh" | trim | nindent 10 }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      automountServiceAccountToken: false
      # The broker would read the variables of a Service whose name starts with "chronik" or "kafka" as settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add $stopWait .Values.shutdownSeconds }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "chronik.selector" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "chronik.selector" . | nindent 20 }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.racks.enabled | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels: {{- include "chronik.selector" . | nindent 14 }}
      containers:
        - name: chronik
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [bash, /mnt/shared/config/start.sh]
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          env:
            - name: KAFKA_NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: POD_HOST
              value: {{ $name }}-$(KAFKA_NODE_ID).{{ include "chronik.domain" . }}
            - name: CHRONIK_BOOTSTRAP
              value: $(POD_HOST):9092
            {{- if $security.enabled }}
            - name: CHRONIK_PROFILE
              value: /tmp/admin.properties
            {{- end }}
            {{- if .Values.racks.enabled }}
            - name: KAFKA_BROKER_RACK
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            {{- end }}
            {{- with .Values.external }}
            {{- if .enabled }}
            - name: EXTERNAL_HOST
              value: {{ required "external.enabled needs external.host" .host | quote }}
            {{- if eq .type "NodePort" }}
            - name: FIRST_NODE_PORT
              value: {{ int .firstNodePort | quote }}
            {{- else }}
            - name: EXTERNAL_PORT
              value: {{ int .port | quote }}
            {{- end }}
            {{- end }}
            {{- end }}
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: clients, containerPort: 9092}
            - {name: nodes, containerPort: 9093}
            {{- if .Values.external.enabled }}
            - {name: external, containerPort: 9094}
            {{- end }}
            - {name: http, containerPort: 9644}
          # /livez also responds while the node recovers its logs or waits for other nodes.
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # /readyz fails until the node's replicas are in sync, which makes a rolling update wait for them.
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          {{- if $stopWait }}
          # A rolling update ignores the PodDisruptionBudget, and does not wait for a pod that it has not reached yet.
          lifecycle:
            preStop:
              exec:
                command: [bash, -c, 'chronik node safe-to-stop "$KAFKA_NODE_ID" --wait {{ $stopWait }}s']
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kafka/data}
            - {name: config, mountPath: /mnt/shared/config, readOnly: true}
            - {name: cluster, mountPath: /mnt/cluster, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if $security.enabled }}
            - {name: tls, mountPath: /etc/kafka/secrets, readOnly: true}
            - {name: admin, mountPath: /mnt/admin, readOnly: true}
            {{- end }}
      volumes:
        - name: config
          downwardAPI:
            items:
              {{- range list "server.properties" "start.sh" }}
              - path: {{ . }}
                fieldRef:
                  fieldPath: metadata.annotations['chronik/{{ . }}']
              {{- end }}
        - name: cluster
          configMap:
            name: {{ $name }}
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 64Mi}
        {{- if $security.enabled }}
        - name: tls
          secret:
            secretName: {{ required "security.enabled needs security.tls.secretName" $security.tls.secretName | quote }}
            defaultMode: 0440
            items:
              - {key: {{ quote $security.tls.keystoreKey }}, path: keystore.pem}
              - {key: {{ quote $security.tls.truststoreKey }}, path: truststore.pem}
        - name: admin
          secret:
            {{- $secret := required "security.enabled needs security.admin.secretName" $security.admin.secretName }}
            secretName: {{ quote $secret }}
            defaultMode: 0440
            items:
              - {key: {{ quote $security.admin.passwordKey }}, path: password}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
