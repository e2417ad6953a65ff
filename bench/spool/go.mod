module bench/spool

go 1.27.0

require go.uber.org/zap v1.28.0

require go.uber.org/multierr v1.10.0 // indirect
