// Command helm renders and checks charts with Helm's own packages: `helm template` and `helm lint`, as far as the tests need them.
// The whole of Helm takes twice as long to build.
package main

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path"
	"strings"

	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/common/util"
	"helm.sh/helm/v4/pkg/chart/v2/lint"
	"helm.sh/helm/v4/pkg/chart/v2/lint/support"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/engine"
	"helm.sh/helm/v4/pkg/strvals"
)

func main() {
	// Helm logs each link that it follows.
	slog.SetLogLoggerLevel(slog.LevelWarn)
	if err := do(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func do(arguments []string) error {
	words, values, err := read(arguments)
	if err != nil {
		return err
	}
	switch {
	case len(words) == 2 && words[0] == "lint":
		return check(words[1], values)
	case len(words) == 3 && words[0] == "template":
		return render(words[1], words[2], values)
	}
	return errors.New("helm: there are `lint CHART` and `template NAME CHART`")
}

// read returns the words of the command and the values that its options set.
func read(arguments []string) ([]string, map[string]any, error) {
	words, values := []string{}, map[string]any{}
	for len(arguments) > 0 {
		word := arguments[0]
		arguments = arguments[1:]
		if word != "--set" && word != "--values" {
			words = append(words, word)
			continue
		}
		if len(arguments) == 0 {
			return nil, nil, fmt.Errorf("helm: %s needs a value", word)
		}
		given := arguments[0]
		arguments = arguments[1:]
		if word == "--set" {
			if err := strvals.ParseInto(given, values); err != nil {
				return nil, nil, err
			}
			continue
		}
		file, err := os.Open(given)
		if err != nil {
			return nil, nil, err
		}
		defer file.Close()
		more, err := loader.LoadValues(file)
		if err != nil {
			return nil, nil, err
		}
		values = loader.MergeMaps(values, more)
	}
	return words, values, nil
}

// check says what is wrong with a chart. A warning counts.
func check(chart string, values map[string]any) error {
	found := lint.RunAll(chart, values, "default")
	var wrong []error
	for _, message := range found.Messages {
		if message.Severity >= support.WarningSev {
			wrong = append(wrong, message)
		}
	}
	return errors.Join(wrong...)
}

// render prints the objects of an installation.
func render(name, folder string, values map[string]any) error {
	chart, err := loader.Load(folder)
	if err != nil {
		return err
	}
	release := common.ReleaseOptions{Name: name, Namespace: "default", Revision: 1, IsInstall: true}
	all, err := util.ToRenderValues(chart, values, release, common.DefaultCapabilities)
	if err != nil {
		return err
	}
	files, err := engine.Render(chart, all)
	if err != nil {
		return err
	}
	for file, text := range files {
		if path.Base(file) != "NOTES.txt" && strings.TrimSpace(text) != "" {
			fmt.Printf("---\n# Source: %s\n%s\n", file, text)
		}
	}
	return nil
}
