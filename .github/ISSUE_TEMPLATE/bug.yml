name: Bug report
description: quorate does not do what its documentation says.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: Issues are public. Report a vulnerability privately, in the tab Security. Remove passwords, tokens and private keys from what you paste.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: For an error, include its `code`, its `outcome` and its message.
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce
      description: A short program or a few commands. If a simulation failed, the command with its seed.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `quorate version`.
    validations:
      required: true
  - type: textarea
    id: environment
    attributes:
      label: Environment
      description: Runtime and operating system, number of members, embedded or standalone, which client, and whether TLS and authentication are on.
    validations:
      required: true
  - type: textarea
    id: logs
    attributes:
      label: Logs
      description: The output of `quorate doctor`, and the members' logs from the time of the problem.
      render: text
