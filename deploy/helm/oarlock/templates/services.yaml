# Gives each pod its name, which the other nodes need before that pod is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "oarlock.name" . }}-nodes
  labels:
    {{- include "oarlock.selector" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "oarlock.selector" . | nindent 4 }}
  ports:
    - {name: clients, port: 7001}
    - {name: peers, port: 7101}
    - {name: sentinel, port: 26379}
---
# The address for clients, which leads only to nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "oarlock.name" . }}
  labels:
    {{- include "oarlock.selector" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if ne .Values.service.type "ClusterIP" }}
  type: {{ .Values.service.type }}
  {{- end }}
  # Some commands name another connection of the same program, which must be at the same node.
  sessionAffinity: ClientIP
  selector:
    {{- include "oarlock.selector" . | nindent 4 }}
  ports:
    - {name: clients, port: 7001}
    - {name: sentinel, port: 26379}
    - {name: http, port: 7201}
