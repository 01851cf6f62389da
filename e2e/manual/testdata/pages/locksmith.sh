on_client agent --role reboots
agent mail mail-1
export RUNTIME_DIRECTORY=/run/mail-1
example agent 'echo '

# A route of an open coordd that accepts any JSON stands in for the chat server.
addresses 10.0.1.1
coordd --allow-open --listen-client-urls http://10.0.1.1:8065 --advertise-client-urls http://10.0.1.1:8065 --listen-peer-urls http://10.0.1.1:8066
await 'curl -f http://10.0.1.1:8065/health'
text notifications 'notify:' https://alertmanager.example.com=http://10.0.1.1:8065 >/etc/locksmith/locksmithd.yaml.d/50-own.yaml
(umask 077 && echo http://10.0.1.1:8065/v3/maintenance/status >/etc/locksmith/webhook)
example notifications 'locksmithd test-notification'

# The reader interrupts the watch after its first line.
cd "$COORDD_CREDENTIALS"
example compatibility 'token='
curl() { if [[ $* == *watch* ]]; then try "command curl ${*@Q}" until 'printed machines'; else command curl "$@"; fi; }
says rollouts '--role reboots'
example rollouts 'api '
locksmithctl --group web plan | has 'the new kernel does not boot'
locksmithctl --group web resume
