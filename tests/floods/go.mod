module chronik.tests/floods

go 1.26.0
