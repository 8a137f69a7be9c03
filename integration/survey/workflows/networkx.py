import networkx as nx
roads = nx.gnm_random_graph(12, 24, seed=3)
degrees = roads.degree
centre = roads.subgraph(range(6))
roads.add_edge(0, 5, length=0.25)
bridge = roads.edges[0, 5]
bridge["length"] = 9
print(degrees[0], centre.edges(data=True), nx.shortest_path(roads, 0, 5, "length"))
nx.config.cache_converted_graphs = False
print(nx.config.cache_converted_graphs)
towns = nx.community.louvain_communities(roads, seed=1)
frozen = nx.freeze(roads)
print(towns, nx.is_frozen(roads), frozen is roads)
