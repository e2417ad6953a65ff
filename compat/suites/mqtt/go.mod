module compat/mqtt

go 1.27.0

require github.com/eclipse/paho.golang v0.24.0
