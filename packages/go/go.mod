module ottla.example/ottlatest

go 1.21
