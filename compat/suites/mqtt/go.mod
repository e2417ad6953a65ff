module compat/mqtt

go 1.26.8

require github.com/eclipse/paho.golang v0.24.0
