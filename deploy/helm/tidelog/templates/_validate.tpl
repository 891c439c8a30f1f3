{{- /* Rejects combinations of values that the schema cannot express. */}}
{{- define "tidelog.validate" -}}
{{- $replicas := int .Values.replicas }}
{{- $before := max (include "tidelog.seedCount" .) (include "tidelog.installed" . | fromYaml).replicas }}
{{- /* 0 replicas stop the whole cluster, which loses nothing. */}}
{{- range $id := untilStep $replicas (int $before) 1 }}
{{- if and $replicas (not (has (toString $id) (toStrings ($.Values.decommissioned | default list)))) }}
{{- fail (printf "replicas=%d removes broker %d: run `tidelog broker decommission %d`, then list it in `decommissioned`" $replicas $id $id) }}
{{- end }}
{{- end }}
{{- /* A stale entry would later permit the removal of a broker that has replicas again. */}}
{{- range .Values.decommissioned }}{{ if lt (int .) $replicas }}
{{- fail (printf "broker %d still runs with replicas=%d: remove it from `decommissioned`, or lower `replicas`" (int .) $replicas) }}
{{- end }}{{ end }}
{{- range $name, $value := include "tidelog.selector" . | fromYaml }}
{{- if ne (dig $name $value ($.Values.podLabels | default dict)) $value }}
{{- fail (printf "podLabels cannot change %s, by which the StatefulSet selects its pods" $name) }}
{{- end }}
{{- end }}
{{- if and (int .Values.minNodes) (ne .Values.spread "DoNotSchedule") }}
{{- fail "minNodes needs spread=DoNotSchedule" }}
{{- end }}
{{- $journal := .Values.storage.journal | default dict }}
{{- if and $journal.moveBack (not $journal.enabled) }}
{{- fail "storage.journal.moveBack needs storage.journal.enabled, because the move reads the journal volume" }}
{{- end }}
{{- if and $journal.enabled (hasKey (merge (dict) (.Values.settings | default dict) (.Values.secretSettings | default dict)) "journal.dir") }}
{{- fail "storage.journal.enabled sets journal.dir: remove it from the settings" }}
{{- end }}
{{- with include "tidelog.installed" . | fromYaml }}{{ if ne (empty .journal) (empty $journal.enabled) }}
{{- fail (printf "storage.journal.enabled changes the claims of the StatefulSet, which Kubernetes rejects: follow \"Add or remove a journal volume\" in docs/guides/kubernetes-operations.md, with seedBrokers=%v" .seeds) }}
{{- end }}{{ end }}
{{- with .Values.external }}
{{- if and .sourceRanges (ne (.type | default "LoadBalancer") "LoadBalancer") }}
{{- fail "external.sourceRanges takes effect only with external.type LoadBalancer" }}
{{- end }}
{{- $ports := list }}{{ range .addresses }}{{ $ports = append $ports (splitList ":" . | last) }}{{ end }}
{{- if and (eq (toString .type) "NodePort") (ne (len $ports) (len (uniq $ports))) }}
{{- fail "external.addresses: with NodePort, each broker needs its own port" }}
{{- end }}
{{- end }}
{{- range $name, $list := dict "external.addresses" (.Values.external).addresses "racks.names" (.Values.racks).names }}
{{- if and $list (lt (len $list) $replicas) }}
{{- fail (printf "%s needs an entry for each of the %d brokers" $name $replicas) }}
{{- end }}
{{- end }}
{{- range (.Values.external).addresses }}
{{- if gt (splitList ":" . | last | int) 65535 }}{{ fail (printf "external.addresses: the port of %s is above 65535" .) }}{{ end }}
{{- if not (or $.Values.external.allowInsecure (eq (include "tidelog.protocol" $) "SASL_SSL")) }}
{{- fail "external.addresses needs tls.secretName and auth.secretName, or external.allowInsecure" }}
{{- end }}
{{- end }}
{{- if and (include "tidelog.hasHttpFrontEnd" .) (eq (include "tidelog.protocol" .) "SASL_PLAINTEXT") }}
{{- fail "the front ends registry and rest accept passwords only over HTTPS: set tls.secretName" }}
{{- end }}
{{- $hasPeerTls := hasKey (merge (dict) (.Values.settings | default dict) (.Values.secretSettings | default dict)) "peer.tls" }}
{{- if and (eq (include "tidelog.protocol" .) "SASL_PLAINTEXT") (ne (toString (.Values.tls).peers) "off") (not $hasPeerTls) }}
{{- fail "with auth but no TLS, a pod that reaches the peer port can act as any user: set tls.secretName, or --set tls.peers=off if your network plugin enforces NetworkPolicies" }}
{{- end }}
{{- with .Values.tieredStorage }}
{{- if and .secretName .roleArn }}{{ fail "tieredStorage takes secretName or roleArn, not both" }}{{ end }}
{{- $isAzure := hasPrefix "az:" (toString .url) }}
{{- if and .secretName .clientId }}{{ fail "tieredStorage takes secretName or clientId, not both" }}{{ end }}
{{- if ne (empty .clientId) (empty .tenantId) }}{{ fail "tieredStorage takes clientId and tenantId together" }}{{ end }}
{{- if and $isAzure (not .account) }}{{ fail "an az: tieredStorage.url needs account" }}{{ end }}
{{- if and (not $isAzure) (or .account .clientId) }}{{ fail "tieredStorage.account and clientId need an az: url" }}{{ end }}
{{- if or $isAzure (hasPrefix "gs:" (toString .url)) }}
{{- if or .roleArn .region }}{{ fail "tieredStorage.roleArn and region need an s3: url" }}{{ end }}
{{- if not (or .secretName .clientId (hasKey ($.Values.settings | default dict) "remote.storage.credentials")) }}
{{- fail "this tieredStorage.url needs secretName, the setting remote.storage.credentials or, on Azure, clientId" }}
{{- end }}
{{- end }}
{{- if and (hasPrefix "s3:" (toString .url)) (not (or .secretName .roleArn (hasKey ($.Values.settings | default dict) "remote.storage.credentials"))) }}
{{- fail "an s3: tieredStorage.url needs secretName, roleArn or the setting remote.storage.credentials" }}
{{- end }}
{{- end }}
{{- end }}
