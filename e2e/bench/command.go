package main

// commandSetup returns the workload that compares the wall-clock time of 'coordctl run --lock NAME -- true' with that of
// 'etcdctl lock NAME true'. Each command starts, connects with TLS, and logs in with a password.
func commandSetup() setup {
	return setup{members: 3, secure: true, workloads: []*workload{
		{Name: "recipes: coordctl run", measure: ofCommands(1, commandClient), targets: []target{atMost(p50, 1.4)}},
	}}
}
