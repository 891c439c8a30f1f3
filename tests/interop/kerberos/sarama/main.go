// Sarama 1.45 sends its Kerberos ticket without a SaslHandshake. The argument is a broker's address.
package main

import (
	"log"
	"os"

	"github.com/IBM/sarama"
)

func main() {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Metadata.Retry.Max = 40
	config.Producer.Retry.Max = 100
	config.Net.SASL.Enable = true
	config.Net.SASL.Mechanism = sarama.SASLTypeGSSAPI
	config.Net.SASL.GSSAPI = sarama.GSSAPIConfig{
		AuthType:           sarama.KRB5_KEYTAB_AUTH,
		KeyTabPath:         "users.keytab",
		KerberosConfigPath: "krb5.conf",
		ServiceName:        "kafka",
		Username:           "ann",
		Realm:              "TIDELOG.TEST",
		DisablePAFXFAST:    true,
	}
	producer, err := sarama.NewSyncProducer(os.Args[1:], config)
	if err != nil {
		log.Fatal(err)
	}
	defer producer.Close()
	record := &sarama.ProducerMessage{Topic: "sarama", Value: sarama.StringEncoder("from-sarama")}
	if _, _, err := producer.SendMessage(record); err != nil {
		log.Fatal(err)
	}
}
