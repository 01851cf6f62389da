# Makes the test's namespaces the machine coordd.example.com, with the networks m1 to m3 for the members.
mount -t tmpfs tmpfs /run
mkdir /run/etc /run/etc.work
mount -t overlay overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/etc.work /etc
rm -rf /etc/coordd /etc/hosts /etc/kubernetes /etc/patroni /etc/prometheus
mkdir /etc/prometheus
printf '%s\n' "127.0.0.1 localhost $HOSTNAME" '10.0.0.10 coordd.example.com' >/etc/hosts

ip link set lo up
ip link add bridge up type bridge
ip address add 10.0.0.10/24 dev bridge
for n in 1 2 3; do
	ip netns add m$n
	ip link add m$n up master bridge type veth peer name eth0 netns m$n
	ip -n m$n address add 10.0.0.$n/24 dev eth0
	ip -n m$n link set eth0 up
	ip -n m$n link set lo up
done
