// The Go SDK as a process: one JSON request per line in, one JSON response per line out, in any order.
//
// A request is {"call", "do", ...arguments}; its response is {"call", "answer"} or {"call", "error"}. The Python driver
// speaks the same protocol. Ends when its input does.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"

	"go.temporal.io/api/serviceerror"
)

type reply struct {
	Call   uint64 `json:"call"`
	Answer any    `json:"answer"`
}

type refusal struct {
	Call  uint64 `json:"call"`
	Error string `json:"error"`
}

func main() {
	if len(os.Args) == 3 && os.Args[1] == "tally" {
		if err := runTally(os.Args[2]); err != nil {
			panic(err)
		}
		return
	}
	driver := newDriver()
	lines := bufio.NewReader(os.Stdin)
	var writing sync.Mutex
	for {
		line, err := lines.ReadBytes('\n')
		if err == io.EOF {
			return
		}
		if err != nil {
			panic(err)
		}
		go func() {
			answer, err := json.Marshal(serve(driver, line))
			if err != nil {
				panic(err)
			}
			writing.Lock()
			defer writing.Unlock()
			fmt.Println(string(answer))
		}()
	}
}

func serve(driver *driver, line []byte) any {
	var request request
	if err := json.Unmarshal(line, &request); err != nil {
		return refusal{request.Call, err.Error()}
	}
	operation := operations[request.Do]
	if operation == nil {
		return refusal{request.Call, "there is no operation " + request.Do}
	}
	answer, err := operation(driver, &request)
	var taken *serviceerror.WorkflowExecutionAlreadyStarted
	switch {
	case errors.As(err, &taken):
		return refusal{request.Call, "already started"}
	case err != nil:
		return refusal{request.Call, err.Error()}
	default:
		return reply{request.Call, answer}
	}
}
