# The driver for kcat. check.py describes its variables.
protocol=${CA:+SSL}
options=(-b "$ADDRESS" -X "security.protocol=${MECHANISM:+SASL_}${protocol:-PLAINTEXT}")
[ -z "$CA" ] || options+=(-X "ssl.ca.location=$CA")
[ -z "$CERTIFICATE" ] || options+=(-X "ssl.certificate.location=$CERTIFICATE" -X "ssl.key.location=$KEY")
case $MECHANISM in
  '') ;;
  OAUTHBEARER) options+=(-X sasl.mechanism=OAUTHBEARER -X enable.sasl.oauthbearer.unsecure.jwt=true -X "sasl.oauthbearer.config=principal=$LOGIN");;
  *) options+=(-X "sasl.mechanism=$MECHANISM" -X "sasl.username=$LOGIN" -X "sasl.password=$SECRET");;
esac

[ "$ACTION" = produce ] || exec kcat "${options[@]}" -X auto.offset.reset=earliest -c "$COUNT" -G "$GROUP" "$TOPIC"
for ((i = 0; i < COUNT; i++)); do
  printf '%-1024d\n' $i                                                     # kcat reads its input in blocks of this size
  sleep "${PAUSE_MS}e-3"
done | kcat "${options[@]}" -P -t "$TOPIC"
