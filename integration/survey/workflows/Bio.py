import io
from Bio import Align, Entrez, Phylo, SeqIO
from Bio.Seq import MutableSeq
Entrez.tool = "survey"
print(Entrez.tool)
reads = SeqIO.to_dict(SeqIO.parse(io.StringIO(">one\nATGAAACCCTAG\n>two\nATGAACCCGTAG\n"), "fasta"))
mutant = MutableSeq(reads["one"].seq)
mutant[4] = "C"
aligner = Align.PairwiseAligner(mode="local")
aligner.gap_score = -2
best = aligner.align(mutant, reads["two"].seq)[0]
print(best, best.score, mutant.translate(), aligner)
tree = Phylo.read(io.StringIO("((one:1,two:2):1,three:4);"), "newick")
leaf = tree.find_any("two")
leaf.branch_length = 7
print(tree.distance(leaf, "three"))
