module ottla.example/ottlatest

go 1.27.0
