{{- /* Refuses the wrong values that values.schema.json cannot explain. */ -}}
{{- $name := include "oarlock.name" . -}}
{{- $replicas := int .Values.replicas -}}
{{- $restore := include "oarlock.restore" . -}}

{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,50}[a-z0-9])?$" $name) -}}
  {{- fail (print $name " cannot name pods and services: set fullnameOverride to at most 52 lower-case letters, digits and hyphens") -}}
{{- end -}}
{{- if has $replicas (list 1 2) -}}
  {{- fail "replicas must be 3 or more, since it takes three nodes to tolerate one failure; or 0, to stop the cluster" -}}
{{- end -}}
{{- if has (int .Values.holdLevel) (list 1 2 3 4) -}}
  {{- fail "holdLevel must be 0, or 5 or more, since this version raises every cluster to feature level 5" -}}
{{- end -}}

{{- with .Values.tls -}}
  {{- if and .existingSecret .issuerRef -}}
    {{- fail "give tls.existingSecret or tls.issuerRef, not both" -}}
  {{- end -}}
  {{- if and (or .issuerRef .extraNames) (not .issuerRef.name) -}}
    {{- fail "cert-manager needs tls.issuerRef.name" -}}
  {{- end -}}
  {{- if and (not .enabled) (or .existingSecret .issuerRef (ne .clientCertificates "ignored")) -}}
    {{- fail "certificates need tls.enabled=true" -}}
  {{- end -}}
  {{- if and .allowPlaintext (eq .clientCertificates "required") -}}
    {{- fail "with tls.allowPlaintext a client needs no certificate: set tls.clientCertificates=optional" -}}
  {{- end -}}
{{- end -}}

{{- with .Values.backups -}}
  {{- if and (not .enabled) (or .existingClaim (and $restore (not .bucket.address))) -}}
    {{- fail "backups.existingClaim, and restore.name without a bucket, need backups.enabled=true" -}}
  {{- end -}}
  {{- if and (not .bucket.address) (or .bucket.endpoint .bucket.existingSecret) -}}
    {{- fail "no bucket is used without backups.bucket.address" -}}
  {{- end -}}
  {{- if and .bucket.hasAuthority (not .bucket.existingSecret) -}}
    {{- fail "backups.bucket.hasAuthority needs backups.bucket.existingSecret" -}}
  {{- end -}}
{{- end -}}
{{- with .Values.restore -}}
  {{- if and (or .until .clusterId) (not .name) -}}
    {{- fail "nothing is restored without restore.name" -}}
  {{- end -}}
  {{- if and $restore $replicas (ge (int .pod) $replicas) -}}
    {{- fail "restore.pod must be less than replicas" -}}
  {{- end -}}
{{- end -}}

{{- /* `lookup` finds nothing under `helm template`. */ -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
  {{- $served := dig "metadata" "annotations" "oarlock/restore" "" . -}}
  {{- if and $served (not $.Values.restore.name) -}}
    {{- fail (print "the pods serve restored data: keep restore.name=" $served ", or go back to the older data with restore.name=none") -}}
  {{- end -}}
  {{- if and (ne $served $restore) (or .spec.replicas .status.replicas) -}}
    {{- fail "restore.name can change only while no pod runs: upgrade with replicas=0 first, and wait until the pods are gone" -}}
  {{- end -}}
{{- end -}}
