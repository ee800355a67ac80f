"""What the benchmark scripts share. It knows none of them. Needs Linux and Python 3.11.

running    script, processes, usage
networks   hosts, bridge, slow_network
servers    servers, and on top of it cluster, cgroups, redis_servers, etcd and nginx
clients    resp, pool, redis_client, http_client
load       load, redis_benchmark
"""
