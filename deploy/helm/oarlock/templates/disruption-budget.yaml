apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "oarlock.name" . }}
  labels:
    {{- include "oarlock.selector" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "oarlock.selector" . | nindent 6 }}
