"""Follows the guide to the HTTP API."""


def test_examples_print_the_documented_output(start_cluster, guide):
    guide.terminal.replacements["127.0.0.1:9644"] = start_cluster()[1].http
    guide.exact = True
    guide.run_to_end()
