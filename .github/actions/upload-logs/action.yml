name: Upload test logs
description: Keeps the log files and the failing fuzzer inputs under target/ as an artifact.
inputs:
  name:
    description: The name of the artifact.
    required: true
runs:
  using: composite
  steps:
    # This step leaves out log segments, which also end in ".log", because of their size.
    - shell: bash
      run: |
        find target -regextype posix-extended -type f -not -regex '.*/[0-9]{20}\.log' \
          -regex '.*(\.log|\.out|/(crash|timeout|oom)-[0-9a-f]{40})' -print0 |
          tar --create --gzip --null --files-from - > "$RUNNER_TEMP/logs.tar.gz"
    - uses: actions/upload-artifact@v7
      with:
        name: ${{ inputs.name }}
        path: ${{ runner.temp }}/logs.tar.gz
        retention-days: 14
