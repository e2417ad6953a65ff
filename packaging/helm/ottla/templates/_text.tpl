{{/* Converts the user's values to text. The first argument is the value's name, for refusals. */}}

{{/* Helm reads the numbers of a file as floats. It would print 604800000 as 6.048e+08, and has rounded those above 2^53. */}}
{{- define "ottla.text" -}}
  {{- $value := last . -}}
  {{- if has (kindOf $value) (list "map" "slice" "invalid") -}}
    {{- fail (printf "%s must have only text, numbers or booleans" (first .)) -}}
  {{- else if not (kindIs "float64" $value) -}}
    {{- $value -}}
  {{- else if or (ge $value 9007199254740992.0) (le $value -9007199254740992.0) -}}
    {{- fail (printf "%s: put this number in quotes, because Helm rounds it" (first .)) -}}
  {{- else -}}
    {{- toJson $value -}}
  {{- end -}}
{{- end -}}

{{/* A string or an array of strings. TOML has JSON's escapes, but forbids a raw DEL. YAML takes a raw U+0085 for a line end. */}}
{{- define "ottla.toml" -}}
  {{- $value := list -}}
  {{- if kindIs "slice" (last .) -}}
    {{- range last . }}{{ $value = append $value (include "ottla.text" (list (first $) .)) }}{{ end -}}
  {{- else -}}
    {{- $value = include "ottla.text" . -}}
  {{- end -}}
  {{- toJson $value | replace "\u007f" "\\u007f" | replace "\u0085" "\\u0085" -}}
{{- end -}}

{{/* Takes a prefix, a map, and the map to fill. `--set settings.num.partitions=6` nests, whereas a file has dotted names. */}}
{{- define "ottla.flatten" -}}
  {{- range $key, $value := index . 1 -}}
    {{- $name := print (first $) $key -}}
    {{- if kindIs "map" $value -}}
      {{- include "ottla.flatten" (list (print $name ".") $value (last $)) -}}
    {{- else if hasKey (last $) $name -}}
      {{- fail (printf "%s is given twice, nested and with dots; in --set, write %s" $name (replace "." "\\." $name)) -}}
    {{- else if not (kindIs "invalid" $value) -}}
      {{- $_ := set (last $) $name $value -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{/* The lines of a TOML table. */}}
{{- define "ottla.table" -}}
{{- $flat := dict -}}
{{- include "ottla.flatten" (list "" (last .) $flat) -}}
{{- range $name, $value := $flat }}
{{ toJson $name }} = {{ include "ottla.toml" (list (print (first $) "." $name) $value) }}
{{- end -}}
{{- end -}}

{{- define "ottla.mebibytes" -}}
  {{- if not (regexMatch "^[0-9]{1,7}([.][0-9]+)?[MG]i$" (last .)) -}}
    {{- fail (printf "%s is %q; write it like 512Mi or 2Gi" (first .) (last .)) -}}
  {{- end -}}
  {{- mulf (regexFind "[0-9.]+" (last .)) (hasSuffix "Gi" (last .) | ternary 1024 1) | int -}}
{{- end -}}
