# Started with -config.expand-env and the variables of answers.json.
server:
  grpc_server_max_recv_msg_size: 1.048576e+08	# a tab comes before this comment
distributor:
  default_policy_stream_mappings:
    audit: [{selector: '{job="audit"}', priority: -1}]
limits_config:
  max_global_streams_per_user: 1e+06
  max_line_size: 1MB
  retention_period: 30d
  retention_stream: [{selector: '{file=~".+\\\\.tmp"}', period: 2d}]
  required_labels: [team]
  policy_enforced_labels: {audit: [user], billing: [invoice]}
  discover_generic_fields: {fields: {trace: [traceId]}}
  shard_streams: {desired_rate: 2MB}
ruler:
  external_labels:
    dollars: 'ca$$h $ $$$ $${POD} $$${ZONE}'
    slashes: 'a\\b \/c \d \\\\'
    set: '${ZONE} ${ZONE:-x} ${ZONE:=x} ${ZONE=x} ${ZONE:?x} ${ZONE:+x}'
    unset: '${NONE}|${NONE:-x}|${NONE:=x}|${NONE=x}|${NONE:?x}|${NONE:+x}'
    empty: '${EMPTY:-x}|${EMPTY=x}'
    nested: '${NONE:-${ZONE}} ${NONE:-a${EMPTY:-b}} ${NONE:-a$$b\\c}'
    case: '${ZONE,} ${ZONE,,} ${POD^} ${POD^^}'
    trimmed: '${POD#*-} ${POD##*-} ${POD%-*} ${POD%%-*} ${POD#none}'
    replaced: '${POD/-/_} ${POD//-/_} ${POD/#loki/x} ${POD/%12/x} ${POD//-/} ${URL//\//_}'
    part: '${POD:5:5} ${POD:11:9} ${#POD}'
    value: '${SIGNS}'
---
