// A rolling test of consumer groups: processes join, leave and are killed at random while records are produced and the broker is
// killed and started again on the same data and port.
//
//	rolling -serve PROGRAM [-seed N] [-duration 5m] [-members 20] [-restarts 10] [-brokers 1] [-modes range,consumer] [-ours MEMBER]
//
// PROGRAM is given a directory and a port, and is a broker there until it is killed. Two phases, each with a group per protocol:
//
//   - "kills": members leave or are killed (SIGKILL), the broker is killed and started again. Every record that was acknowledged has
//     to be read at least once, whoever takes a partition over goes on at or after the last acknowledged commit, and in the end the
//     lag is zero, also after one more kill of the broker.
//   - "leaves": members join and leave, which commits. Every record is read exactly once, and the lag is zero in the end.
//
// The members use franz-go. With -ours they use ottla-client, each phase has a group in all three modes, and one member of each group
// stays to the end so that its memory can be watched. "rolling move" is another test: see move.go.
//
// Prints a line 'PASS|FAIL SECONDS NAME' per check, and the seed, which decides who does what; when, decides the machine too.
package main

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"regexp"
	"strings"
	"syscall"
	"time"
)

// Options are what the command line says.
type Options struct {
	serve     string
	directory string
	seed      uint64
	duration  time.Duration
	members   int
	restarts  int
	brokers   int
	rate      int
	session   time.Duration
	ours      string
}

const partitions = 30

// suite starts the name of each check.
var suite = "rolling"

func main() {
	if len(os.Args) > 1 && os.Args[1] == "member" {
		beMember(os.Args[2:])
		return
	}
	if len(os.Args) > 1 && os.Args[1] == "move" {
		moveAll(os.Args[2:])
		return
	}
	var o Options
	var modes string
	flag.StringVar(&o.serve, "serve", "", "the program that is a broker, given a directory and a port")
	flag.StringVar(&o.directory, "dir", "", "where the broker's data and log go")
	flag.Uint64Var(&o.seed, "seed", uint64(time.Now().UnixNano())%1_000_000, "decides who joins, leaves and is killed")
	flag.DurationVar(&o.duration, "duration", 5*time.Minute, "of each phase, without its end")
	flag.IntVar(&o.members, "members", 20, "of a group, at most")
	flag.IntVar(&o.restarts, "restarts", 10, "of the broker, in the phase with kills")
	flag.IntVar(&o.brokers, "brokers", 1, "how many; several must form a cluster")
	flag.IntVar(&o.rate, "rate", 500, "records a second")
	flag.DurationVar(&o.session, "session", 6*time.Second, "time-out of members that are gone, as in the broker's settings")
	flag.StringVar(&modes, "modes", "", "of the groups: some of range, cooperative-sticky and consumer")
	flag.StringVar(&o.ours, "ours", "", "the member program that uses ottla-client")
	flag.Parse()
	if o.ours != "" {
		suite, modes = "rolling-client", cmp.Or(modes, "range,cooperative-sticky,consumer")
	}
	if o.serve == "" || o.directory == "" {
		flag.Usage()
		os.Exit(2)
	}
	note("seed %d", o.seed)

	failed := false
	for _, phase := range []Phase{
		{name: "kills", kills: true, modes: strings.Split(cmp.Or(modes, "range,consumer"), ",")},
		{name: "leaves", modes: strings.Split(cmp.Or(modes, "cooperative-sticky,consumer"), ",")},
	} {
		if wanted(phase.name) {
			failed = !runPhase(o, phase) || failed
		}
	}
	if failed {
		os.Exit(1)
	}
}

// runPhase starts the brokers of the phase and ends them whatever happens.
func runPhase(o Options, phase Phase) (passed bool) {
	random := rand.New(rand.NewPCG(o.seed, uint64(len(phase.name))))
	brokers := newBrokers(o.serve, o.directory+"/"+phase.name, o.brokers)
	interrupted := make(chan os.Signal, 1)
	signal.Notify(interrupted, syscall.SIGINT, syscall.SIGTERM)
	defer signal.Stop(interrupted)
	go func() {
		if _, stop := <-interrupted; stop {
			brokers.kill()
			os.Exit(130)
		}
	}()
	defer brokers.kill()
	defer func() {
		if p := recover(); p != nil {
			fmt.Printf("FAIL 0 %s: %s: %v\n", suite, phase.name, p)
			passed = false
		}
	}()
	return phase.run(o, random, brokers)
}

// wanted tells whether the pattern in ONLY selects the checks that start with this name.
func wanted(name string) bool {
	return regexp.MustCompile(os.Getenv("ONLY")).MatchString(suite + ": " + name)
}

// note prints a line that is not a check.
func note(format string, args ...any) { fmt.Printf(suite+": "+format+"\n", args...) }

func check(err error) {
	if err != nil {
		panic(err)
	}
}
