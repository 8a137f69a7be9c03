"""Pillow reads only the head of a file until the notebook uses the pixels. Pillow then keeps these in compiled code."""

import random

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving
from PIL import Image

from nbos_kernel.internal.kinds import pixel_memory

FILES = """import io, os, zipfile, numpy as np
from PIL import Image, ImageSequence
def picture(seed, size=(96, 64)):
    return Image.fromarray(np.random.default_rng(seed).integers(0, 255, (6, 8, 3), 'u1')).resize(size)
def total(image):
    return image.size, image.mode, int(np.asarray(image).sum())"""


def test_a_draft_and_a_thumbnail_come_from_the_file():
    opening = "picture(1, (1600, 1200)).save('a.jpg'); one, other = Image.open('a.jpg'), Image.open('a.jpg')"
    check_beside_plain([FILES, opening, "one.draft('L', (200, 150)); total(one)", MOVE, "other.thumbnail((99, 99)); total(other)"])


def test_a_file_can_be_verified_in_a_later_cell():
    opening = "picture(1).save('a.png'); one, other = Image.open('a.png'), Image.open('a.png')"
    check_beside_plain([FILES, opening, "one.verify()", CRASH, "other.verify(); one.fp, other.fp, one.size", MOVE, "one.format"])


def test_the_pixels_outlive_their_file():
    opening = "picture(1).save('a.jpg'); first = Image.open('a.jpg'); picture(2).save('b.png'); second = Image.open('b.png')"
    removing = "os.remove('a.jpg'); picture(3).save('c.png'); os.replace('c.png', 'b.png')"
    check_beside_plain([FILES, opening, removing, CRASH, "first.fp.name, second.filename", MOVE, "total(first), total(second)"])


@pytest.mark.heavy
@pytest.mark.parametrize("suffix", ["png", "jpg", "gif", "tif", "bmp", "ppm", "ico", "tga", "jp2", "mpo"])
def test_each_format_is_read_after_a_move(suffix):
    opening = f"picture(1).save('a.{suffix}'); images = [Image.open('a.{suffix}'), Image.open(io.BytesIO(open('a.{suffix}', 'rb').read()))]"
    look = "[(it.format, len(it.tile), total(it), dict(it.getexif())) for it in images]"
    check_beside_plain([FILES, opening, MOVE, CRASH, look, MOVE, look])


@pytest.mark.heavy
@pytest.mark.parametrize("suffix", ["gif", "tif", "png"])
def test_frames_are_read_after_a_move(suffix):
    opening = f"picture(0).save('a.{suffix}', save_all=True, append_images=[*map(picture, range(1, 9))]); film = Image.open('a.{suffix}')"
    look = "film.tell(), [total(it) for it in ImageSequence.Iterator(film)]"
    check_beside_plain([FILES, opening, MOVE, "film.seek(3)", CRASH, look, MOVE, look])


@pytest.mark.heavy
def test_closed_images_and_those_of_an_archive_move():
    opening = """picture(1).save('a.png'); closed = Image.open('a.png'); closed.close()
with Image.open('a.png') as left: pass
with zipfile.ZipFile('a.zip', 'w') as archive: archive.write('a.png')
member = Image.open(zipfile.ZipFile('a.zip').open('a.png'))"""
    check_beside_plain([FILES, opening, MOVE, CRASH, "closed.size, left.size, left.fp, total(member)"])


def test_many_photos_are_not_decoded():
    with moving(NBOS_CHECK="on") as session:
        session.run(FILES, "picture(1, (800, 600)).save('a.jpg'); photos = [Image.open('a.jpg') for _ in range(300)]", "len(photos)")
        session.move()
        session.move()
        assert session.run("sum(not it.tile for it in photos)") == "0"
        assert session.pinned() == []


def test_a_pen_goes_on_drawing_into_its_image():
    making = """from PIL import ImageDraw, ImageFont
image = picture(1); pen, font, pixels = ImageDraw.Draw(image, 'RGBA'), ImageFont.load_default(14), image.load(); pen.text((0, 0), 'a')"""
    drawing = "pen.text((9, 9), 'b', (9, 0, 0, 99), font); pen.text((0, 30), 'c'); pixels[0, 0] = pixels[1, 1][::-1]; total(image)"
    check_beside_plain([FILES, making, MOVE, drawing, CRASH, drawing, "del image, pen", MOVE, "pixels[0, 0]"])


@pytest.mark.heavy
@pytest.mark.parametrize("size", [(9, 7), (501, 300)])
def test_pixels_of_each_mode_move(size):
    making = f"""images = [picture(1, {size}).convert(it) for it in '1 L LA P PA I F RGB RGBA RGBX CMYK YCbCr HSV'.split()]
images += [Image.new('I;16', {size}, 300), Image.new('RGBa', {size}, (1, 2, 3, 4)), Image.new('L', (0, 3)), Image.new('I', {size}, -5)]
fixed = Image.fromarray(np.ones((3, 3), 'u1')).load()"""
    look = """try: fixed[0, 0] = 1
except ValueError as error: print(error)
[(it.mode, hash(tuple(it.tobytes())), it.getpalette()) for it in images]"""
    check_beside_plain([FILES, making, MOVE, look, CRASH, look])


@pytest.mark.heavy
@pytest.mark.parametrize("name", ["a.webp", "a.avif"])
def test_an_image_with_a_compiled_decoder_moves(name):
    opening = f"picture(1).save({name!r}); image = Image.open({name!r})\nwith Image.open({name!r}) as left: pass"
    look = "image.format, [total(it) for it in ImageSequence.Iterator(image)], total(left)"
    check_beside_plain([FILES, opening, CRASH, look, MOVE, look])


@pytest.mark.parametrize(
    "mode, size, count", [("L", (333, 777), 1), ("I;16", (1, 40_000), 1), ("F", (999, 99), 1), ("RGBA", (3001, 3000), 3)]
)
def test_the_blocks_of_an_image_are_its_pixels(mode, size, count):
    content = random.Random(0).randbytes(len(Image.new(mode, size).tobytes()))
    blocks = pixel_memory.blocks(Image.frombytes(mode, size, content).im)
    assert len(blocks) == count and b"".join(blocks) == content


def test_each_write_to_large_images_is_safe_at_the_reply():
    making = """picture(1, (901, 700)).convert('L').save('a.bmp'); flipped = Image.open('a.bmp'); flipped.load()
photos = [picture(1, (3000, 2000)), picture(2, (400, 300)).quantize()]; pixels = photos[0].load()"""
    look = "[total(it.convert('RGB')) for it in (*photos, flipped)]"
    writes = "pixels[2999, 1999] = pixels[0, 0] = 7", "photos[1].putpalette(bytes(range(256)) * 3)", "photos[0].putalpha(9)"
    check_beside_plain([FILES, making, *(it for write in writes for it in ("len(photos)", write, CRASH, look))])
