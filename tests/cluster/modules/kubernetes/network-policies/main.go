// Command network-policies decides about each new connection by the NetworkPolicies of a Kubernetes
// cluster. Packets reach it by a rule of iptables (network-policies.sh).
package main

import (
	"context"
	"flag"
	"os"
	"os/signal"
	"syscall"

	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/klog/v2"
	"sigs.k8s.io/kube-network-policies/pkg/networkpolicy"
)

func main() {
	kubeconfig := flag.String("kubeconfig", "", "how to reach the API server")
	queue := flag.Int("queue", 100, "number of the netfilter queue")
	node := flag.String("node", "node-1", "the node that this runs on")
	klog.InitFlags(nil)
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *kubeconfig, *node, *queue); err != nil {
		klog.Fatal(err)
	}
}

func run(ctx context.Context, kubeconfig, node string, queue int) error {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return err
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return err
	}
	// The controller panics at the address of a pod that is not published yet, unless it may also ask the container
	// runtime. It may, and reaches none.
	if err := os.Setenv("NRI_PLUGIN_SOCKET", "none"); err != nil {
		return err
	}
	watches := informers.NewSharedInformerFactory(client, 0)
	core := watches.Core().V1()
	controller, err := networkpolicy.NewController(
		client,
		watches.Networking().V1().NetworkPolicies(),
		core.Namespaces(),
		core.Pods(),
		nil, nil, nil, nil,
		networkpolicy.Config{QueueID: queue, NodeName: node},
	)
	if err != nil {
		return err
	}
	watches.Start(ctx.Done())
	return controller.Run(ctx)
}
