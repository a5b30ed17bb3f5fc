{{- $name := include "chronik.name" . }}
# Clients bootstrap through this Service, which contains the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "chronik.labels" . | nindent 4 }}
spec:
  selector: {{- include "chronik.selector" . | nindent 4 }}
  ports:
    - {name: clients, port: 9092, targetPort: clients}
---
# This Service gives each pod its DNS name.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "chronik.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  # The nodes must reach each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "chronik.selector" . | nindent 4 }}
  ports:
    - {name: clients, port: 9092, targetPort: clients}
    - {name: nodes, port: 9093, targetPort: nodes}
    - {name: http, port: 9644, targetPort: http}
