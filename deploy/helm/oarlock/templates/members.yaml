{{- $name := include "oarlock.name" . -}}
# A pod that is listed here stays a member however long it is down. The nodes take a new list without a restart.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-members
  labels:
    {{- include "oarlock.selector" . | nindent 4 }}
data:
  members: |
    # One line for each of the StatefulSet's replicas.
    {{- range until (int .Values.replicas) }}
    {{ $name }}-{{ . }}.{{ $name }}-nodes
    {{- end }}
