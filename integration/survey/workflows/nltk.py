import nltk
nltk.data.path.append("corpora")
print(nltk.data.path[-1])
splitter = nltk.RegexpTokenizer("[a-z]+")
words = splitter.tokenize("ships carry ropes, ropes hold ships")
counts = nltk.FreqDist(map(nltk.PorterStemmer().stem, words))
counts["ship"] += 1
print(counts.most_common(2), counts.N())
tagger = nltk.UnigramTagger([[("carry", "V"), ("hold", "V")]], backoff=nltk.DefaultTagger("N"))
tree = nltk.RegexpParser("ACT: {<V><N>}").parse(tagger.tag(words))
branch = tree[1]
branch.set_label("FIRST")
guesser = nltk.NaiveBayesClassifier.train([({"end": word[-1]}, tag) for word, tag in tree.leaves()])
print(tree, guesser.classify({"end": "y"}))
