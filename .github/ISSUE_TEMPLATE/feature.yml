name: Feature request
description: You need something that quorate does not do.
labels: [enhancement]
body:
  - type: textarea
    id: problem
    attributes:
      label: What do you want to do?
      description: Describe your task, and how you work around the gap today.
    validations:
      required: true
  - type: textarea
    id: proposal
    attributes:
      label: Proposal
      description: The call or command that you would like to write. If etcd has this feature, give its name there.
