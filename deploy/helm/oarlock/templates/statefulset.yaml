{{- $name := include "oarlock.name" . -}}
{{- $restore := include "oarlock.restore" . -}}
{{- $tls := .Values.tls -}}
{{- $checksClients := ne $tls.clientCertificates "ignored" -}}
{{- $backups := .Values.backups -}}
{{- $bucket := $backups.bucket.address -}}
{{- $source := and (eq .Values.restore.source "/backups") $bucket | default .Values.restore.source -}}
{{- $anyHost := .Values.ipv6 | ternary "[::]" "0.0.0.0" -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "oarlock.selector" . | nindent 4 }}
  {{- with $restore }}
  annotations:
    oarlock/restore: {{ quote . }}
  {{- end }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ int .Values.replicas }}
  # No pod becomes ready before the others run.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels:
      {{- include "oarlock.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "oarlock.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      securityContext:
        {{- $restricted := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") "fsGroupChangePolicy" "OnRootMismatch" }}
        {{- mergeOverwrite $restricted (.Values.podSecurityContext | default dict) | toYaml | nindent 8 }}
      {{- with .Values.antiAffinityKey }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: {{ . }}
              labelSelector:
                matchLabels:
                  {{- include "oarlock.selector" $ | nindent 18 }}
      {{- end }}
      {{- range $key := list "imagePullSecrets" "nodeSelector" "priorityClassName" "serviceAccountName" "tolerations" "topologySpreadConstraints" }}
      {{- with get $.Values $key }}
      {{- dict $key . | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      {{- if $restore }}
      initContainers:
        - name: restore
          {{- include "oarlock.container" . | nindent 10 }}
          # One pod restores, and the others join it. So does this pod if it later loses its data volume: a mark on
          # the backups' volume says so, or else another pod that serves.
          command:
            - sh
            - -ec
            - |
              [ "$POD" = {{ $name }}-{{ int .Values.restore.pod }} ] || exit 0
              mark={{ $backups.enabled | ternary "/backups" "/var/lib/oarlock" }}/.restored-{{ $restore }}
              {{- if not $backups.enabled }}
              {{- range until (int .Values.replicas) }}
              code=0
              oarlock health --addr={{ $name }}-{{ . }}.{{ $name }}-nodes:7001 >/dev/null 2>&1 || code=$?
              case $code in 0 | 8 | 9) touch $mark ;; esac
              {{- end }}
              {{- end }}
              if [ -e $mark ] || [ -e {{ include "oarlock.dir" . }} ]; then
                echo "{{ $restore }} was restored before; another restore needs another restore.name"
              elif ! oarlock restore "$@"; then
                # A damaged bucket may still give a directory, which the next start would serve without a word.
                [ -e {{ include "oarlock.dir" . }} ] || exit 1
                {{- if ne (default "" .Values.restore.acceptDamageOf) $restore }}
                rm -rf {{ include "oarlock.dir" . }}
                echo "that directory is not kept; to serve it all the same, set restore.acceptDamageOf={{ $restore }}"
                exit 1
                {{- end }}
              fi
              [ -e $mark ] || touch $mark
            - restore
          args:
            - {{ quote $source }}
            {{- include "oarlock.place" . | nindent 12 }}
            {{- with .Values.restore.until }}
            - --until={{ . }}
            {{- end }}
            {{- with .Values.restore.clusterId }}
            - --cluster-id={{ . }}
            {{- end }}
      {{- else if not .Values.restore.name }}
      initContainers:
        - name: restore
          {{- include "oarlock.container" . | nindent 10 }}
          # A rollback or a new installation may lack restore.name, and would serve the data from before the restore.
          command: [sh, -ec]
          args:
            - |
              for dir in /var/lib/oarlock/restored-*; do
                [ -e "$dir" ] || continue
                echo "this volume has restored data: set restore.name=${dir#*/restored-}, or restore.name=none for the data from before" >&2
                exit 1
              done
      {{- end }}
      containers:
        - name: oarlock
          {{- include "oarlock.container" . | nindent 10 }}
          args:
            - serve
            {{- include "oarlock.place" . | nindent 12 }}
            - --members-file=/etc/oarlock/members
            # The least size. A new cluster waits for all listed pods.
            - --expect=3
            - --listen-host={{ $anyHost }}
            - --sentinel-addr={{ $anyHost }}:26379
            - --http-addr={{ $anyHost }}:7201
            - --secret-file=/etc/oarlock/secret
            - --users-file=/etc/oarlock/users.acl
            {{- if $checksClients }}
            - --tls-ca=/etc/oarlock/ca.crt
            - --tls-auth-clients={{ eq $tls.clientCertificates "required" | ternary "yes" "optional" }}
            {{- end }}
            {{- if and $tls.enabled $tls.allowPlaintext }}
            - --tls-addr={{ include "oarlock.clientHost" . }}:7002
            {{- end }}
            {{- if or $bucket $backups.enabled }}
            - {{ print "--backup-dir=" ($bucket | default "/backups") | quote }}
            - --backup-every={{ $backups.every }}
            - --backup-keep={{ int $backups.keep }}
            {{- if not $backups.archive }}
            - --no-archive
            {{- end }}
            {{- end }}
            {{- if and $restore (not (has "--no-bootstrap" .Values.extraArgs)) }}
            - --no-bootstrap
            {{- end }}
            {{- with int .Values.holdLevel }}
            - --hold-level={{ . }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            - {name: clients, containerPort: 7001}
            - {name: peers, containerPort: 7101}
            - {name: sentinel, containerPort: 26379}
            - {name: http, containerPort: 7201}
          lifecycle:
            # A rollout deletes a pod even while one with a lower ordinal is down. The deleted pod runs on
            # until the others have a majority without it.
            preStop:
              exec:
                command: [oarlock, health, "--before-stop=127.0.0.1:7201"]
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 3
      volumes:
        # A pod does not start while one of these keys is missing.
        - name: settings
          projected:
            sources:
              - configMap:
                  name: {{ $name }}-members
              - secret:
                  name: {{ include "oarlock.secret" . }}
                  items:
                    - {key: secret, path: secret}
                    - {key: users.acl, path: users.acl}
              {{- if $tls.enabled }}
              {{- $own := empty $tls.issuerRef | ternary $tls.existingSecret (print $name "-tls") }}
              {{- $stem := empty $own | ternary "node" "tls" }}
              - secret:
                  name: {{ $own | default (include "oarlock.secret" .) }}
                  items:
                    - {key: {{ $stem }}.crt, path: node.crt}
                    - {key: {{ $stem }}.key, path: node.key}
                    {{- if $checksClients }}
                    - {key: ca.crt, path: ca.crt}
                    {{- end }}
              {{- end }}
              {{- with $backups.bucket.existingSecret }}
              - secret:
                  name: {{ quote . }}
                  items:
                    - {key: credentials, path: s3-keys}
                    {{- if $backups.bucket.hasAuthority }}
                    - {key: ca.crt, path: s3-ca.crt}
                    {{- end }}
              {{- end }}
            # 0440
            defaultMode: 288
        # For tools such as `oarlock backup list`.
        - {name: tmp, emptyDir: {}}
        {{- with $backups.existingClaim }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "oarlock.claim" .Values.storage | nindent 8 }}
    {{- if and $backups.enabled (not $backups.existingClaim) }}
    - metadata:
        name: backups
      spec:
        {{- include "oarlock.claim" $backups.storage | nindent 8 }}
    {{- end }}
