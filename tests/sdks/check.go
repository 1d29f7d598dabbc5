// Prints the position of each event on stdin, or why the SDK rejects it.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"

	"github.com/cloudevents/sdk-go/v2/event"
)

func main() {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var parsed event.Event
		err := json.Unmarshal(lines.Bytes(), &parsed)
		if err == nil {
			err = parsed.Validate()
		}
		if err != nil {
			fmt.Printf("%q\n", err)
		} else {
			fmt.Println(parsed.Extensions()["position"])
		}
	}
}
